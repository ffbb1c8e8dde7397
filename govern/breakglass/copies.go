package breakglass

import (
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync"
)

// copyPatience is how long an order waits for a copy that its sync cannot update.
const copyPatience = time.Minute

// copyTargets returns the copies in other stores of a secret that is a target.
func copyTargets(in *state.View, secret *target) (all []*target, err error) {
	records, err := copies.RecordsOf(in.Begin(false), secret.Record)
	for _, r := range records {
		if !r.Exists {
			continue
		}
		shown := &conclavev1.OrderTarget{Kind: kindCopy, Namespace: secret.Shown.Namespace, Id: r.Place(), Name: secret.Shown.Id, Status: order.Planned}
		if status, detail := r.Status(in); status != copies.Current {
			shown.Detail = detail
		}
		all = append(all, &target{Namespace: secret.Namespace, Record: copies.Prefix + r.ID, Shown: shown})
	}
	return all, err
}

// addCopies makes targets of the copies of a secret that is to be replaced. No other action reaches
// a copy.
func (s *secretSearch) addCopies(secret *target) error {
	all, err := copyTargets(s.in.View, secret)
	for _, t := range all {
		if s.copies[keyOf(t)] = true; s.has(order.Rotate) || s.scope.Node != "" {
			s.targets = append(s.targets, t)
		} else {
			s.omit(whyCopy, s.in, kindCopy, t.Shown.Id, "a copy of "+secret.Shown.Id)
		}
	}
	return err
}

// findSyncs finds the syncs that a selected caller wrote. That caller has read what they delivered.
func (f *search) findSyncs(in *space) error {
	all, err := secretsync.All(in.View)
	for _, y := range all {
		if err := f.addOutlet(in, kindSync, y.Name, y.Location(), y.Author); err != nil {
			return err
		}
		if f.outlets[in.Key(outletRecord(kindSync, y.Name))] {
			for _, key := range copies.OfSync(in.View, y.Name) {
				f.read[in.Key(key)] = true
			}
		}
	}
	return err
}

// hasUnmarkedSecrets reports whether a copy could seem current only because the order has not
// reached its secret.
func (e *entry) hasUnmarkedSecrets() bool {
	return slices.ContainsFunc(e.Order.Counts, func(c *conclavev1.OrderCount) bool { return c.Kind == kindSecret && c.Status == order.Planned })
}

// followCopy returns the status of a copy. Its sync does the work.
func (s *Store) followCopy(e *entry, tx *state.Tx, t *target) (status, detail string, err error) {
	if e.marking {
		return order.Waiting, "", nil
	}
	reads := tx.View.Begin(false) // a busy sync must not fail the commit of a page
	r, err := copies.Load(reads, strings.TrimPrefix(t.Record, copies.Prefix))
	if err != nil || !r.Exists {
		return order.Done, "its sync deleted it, or an operator declared it deleted; the store may still be able to recover it", err
	}
	var copied inventory.ValueStatus
	item, err := s.Inventory.FindKey(reads, e.now, r.Key)
	if item != nil && err == nil {
		copied, err = inventory.StatusOf(reads, e.now, item, 0, r.Field)
	}
	if err != nil {
		return order.Failed, "the record of its secret cannot be read: " + fault.From(err).Msg, nil
	}
	switch status, detail := r.Status(tx.View); {
	case status == copies.Unmanaged:
		return order.Manual, "no sync updates it: delete it in its store, and run 'conclave sync forget " + advice.Quote(r.ID) + "'", nil
	case status == copies.Pending:
		return order.Waiting, detail, nil
	case copied.HasLeaked():
		return awaitSecret(e, tx.View, r.Key)
	case status == copies.Current && !inventory.IsMarked(tx.View, r.Key):
		return order.Skipped, "its secret is no longer marked as compromised", nil
	case status == copies.Current && r.Field != "" && r.Written < e.Activated:
		return order.Skipped, "not replaced: its field has not changed during this order; if it is a credential, replace it manually", nil
	case status == copies.Current:
		return order.Done, "replaced; the store may keep earlier versions" + fieldsCaveat(tx.View, e.now, item), nil
	case e.age() < copyPatience:
		return order.Waiting, detail, nil
	default:
		return order.Failed, "not replaced: " + detail, nil
	}
}

func awaitSecret(e *entry, v *state.View, key string) (status, detail string, err error) {
	r, err := rotation.StatusOf(v, key)
	if r.Step != "" && (r.Failure == "" || e.age() < day) {
		return order.Waiting, "its secret is being rotated", err
	}
	return order.Manual, "it has the compromised value until its secret is replaced", err
}
