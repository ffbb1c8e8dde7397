package breakglass

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/webhook"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// An outlet is a setting that sends values out of the cluster: a sync, a webhook, or a rotation
// policy that uses one. An order suspends those that a selected caller wrote before it rotates
// anything. Otherwise it would deliver the new values to that caller.

func isOutlet(kind string) bool {
	return slices.Contains([]string{kindWebhook, kindPolicy, kindSchedule, kindProof, kindSync}, kind)
}

// outletRecord stands for the record of an outlet, which belongs to another package.
func outletRecord(kind, name string) string { return kind + "/" + name }

func (f *search) findOutlets(in *space) error {
	hooks, err := webhook.All(in.Begin(false))
	if err != nil {
		return err
	}
	for _, w := range hooks {
		if err := f.addOutlet(in, kindWebhook, w.Name, w.Host, w.Author); err != nil {
			return err
		}
	}
	policies, err := rotation.Policies(in.View)
	for _, p := range policies {
		if p.GetRole() != "" { // it issues certificates with its author's permission
			if err := f.addOutlet(in, kindPolicy, p.Name, "role "+p.GetRole(), p.Author); err != nil {
				return err
			}
		}
		if p.Webhook == "" {
			continue
		}
		if err := f.addOutlet(in, kindPolicy, p.Name, "webhook "+p.Webhook, p.Author); err != nil {
			return err
		}
		closes := f.has(order.Lock) || f.has(order.Quarantine, order.Disable) && !f.scope.NamesCallers()
		if closes && f.scope.Covers(in.View) && len(p.SuspendedBy) == 0 && !f.suspends(in, rotation.Rotator{Policy: p.Name, Webhook: p.Webhook}) {
			f.omit(whyStillSending, in, kindPolicy, p.Name, "webhook "+p.Webhook)
		}
	}
	return err
}

func (f *search) addOutlet(in *space, kind, name, sendsTo string, by *peerv1.Author) error {
	switch {
	case !f.scope.NamesCallers():
		return nil
	case by == nil:
		if f.scope.Covers(in.View) {
			f.omit(whyUnknownAuthor, in, kind, name, sendsTo)
		}
		return nil
	}
	hit, err := f.wasSelected(by.Id, by)
	if hit || f.taken[by.EntityId] {
		f.outlets[keyOf(f.add(in, kind, outletRecord(kind, name), name, sendsTo))] = true
	}
	return err
}

// suspends reports whether the order suspends the policy or the webhook of a rotator.
func (f *search) suspends(in *space, r rotation.Rotator) bool {
	return r.Webhook != "" && f.outlets[in.Key(outletRecord(kindWebhook, r.Webhook))] ||
		(r.Webhook != "" || r.Role != "") && f.outlets[in.Key(outletRecord(kindPolicy, r.Policy))]
}

func suspend(e *entry, tx *state.Tx, t *target) (status, detail string, err error) {
	if t.Shown.Kind == kindSync {
		return order.Done, "suspended until 'conclave sync create'", secretsync.Suspend(tx, t.Shown.Id, e.said.Id)
	}
	if t.Shown.Kind == kindPolicy {
		return order.Done, "suspended until the policy is written again", rotation.Suspend(tx, t.Shown.Id, e.said.Id)
	}
	return order.Done, "suspended until 'conclave webhook resume'", webhook.Suspend(tx, t.Shown.Id, e.said.Id)
}

// hasOpenOutlets reports whether rotations must wait for suspensions to be committed.
func (e *entry) hasOpenOutlets() bool {
	return slices.ContainsFunc(e.Order.Counts, func(c *conclavev1.OrderCount) bool { return isOutlet(c.Kind) && c.Status == order.Planned })
}

// listRecipients names the webhooks that would receive values.
func (f *search) listRecipients(out *conclavev1.Plan) error {
	byName := func(a, b state.Key) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Path, b.Path))
	}
	for _, at := range slices.SortedFunc(maps.Keys(f.recipients), byName) {
		in := f.spaceOf(at.Namespace)
		w, err := webhook.Lookup(in.Begin(false), at.Path)
		if err != nil {
			return err
		}
		out.Recipients = append(out.Recipients, &conclavev1.Plan_Recipient{
			Namespace: in.path, Webhook: w.Name, Host: w.Host, WrittenBy: cmp.Or(w.Author.GetName(), w.Author.GetId()), Secrets: f.recipients[at],
		})
	}
	return nil
}
