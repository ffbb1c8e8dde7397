package breakglass

import (
	"path"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// findLeases makes each lease a target or an exclusion. That includes leases that have ended while
// their credentials may still work.
func (f *search) findLeases(in *space) error {
	tx := in.Begin(false)
	for record, x := range in.Scan(mount.Leases, "") {
		err := f.sortLease(in, record[len(mount.Leases):], token.HolderOf(x), subjectOf(in, record))
		if err != nil {
			return err
		}
	}
	for e, err := range intent.Endings(in.View, "") {
		if err != nil {
			return err
		}
		prefix, _ := splitRecord(e.Intent[len(mount.Intents):])
		err := f.sortLease(in, prefix+e.Lease, token.Holder{Name: e.Holder, Origin: e.Origin}, func() (string, error) {
			r, err := state.Read(tx, e.Intent, new(peerv1.IntentRecord))
			return r.GetIntent().GetSubject(), err
		})
		if err != nil {
			return err
		}
	}
	return f.findUnexpired(in)
}

// sortLease takes a lease by the prefix of its mount and its name there.
func (f *search) sortLease(in *space, lease string, holder token.Holder, subject func() (string, error)) error {
	held, err := f.hasHolder(holder)
	if err == nil && !held {
		held, err = f.isHeldByCreatedBatch(in, lease, holder)
	}
	if err != nil {
		return err
	}
	prefix, name := splitRecord(lease)
	var reason, detail string
	switch {
	case held:
	case !f.scope.Covers(in.View):
		return nil
	case f.scope.NamesCallers():
		reason = whyNoAccess
	case !f.scope.HasPlace(in.View, prefix, name):
		reason = whyNotSelected
	case f.Mounts.ByPrefix(in.View, prefix) != nil:
		reason, detail = f.mismatch(in, f.Mounts.ByPrefix(in.View, prefix), name)
	case f.scope.NamesLabels() || f.scope.Kind != "" || f.scope.NamesIssued(): // its mount is being removed
		reason = whyNotSelected
	}
	if (reason == "" || reason == whyNoLabel) && (!f.has(order.Revoke) || f.scope.Node != "") {
		reason, detail = whyNoAction, ""
	}
	if reason != "" {
		f.exclude(reason, false, func() *conclavev1.OrderTarget {
			return &conclavev1.OrderTarget{Kind: kindLease, Namespace: in.path, Id: f.pathOf(in, lease), Detail: detail}
		})
		return nil
	}
	return f.addLease(in, lease, subject)
}

// subjectOf reads what an active lease revokes, such as an account.
func subjectOf(in *space, record string) func() (string, error) {
	return func() (string, error) {
		r, err := state.Read(in.Begin(false), record, new(peerv1.LeaseRecord))
		return r.GetEnd().GetSubject(), err
	}
}

func (f *search) addLease(in *space, lease string, subject func() (string, error)) error {
	account, err := subject()
	f.add(in, kindLease, mount.Leases+lease, f.pathOf(in, lease), account)
	return err
}

// hasHolder reports whether the holder of a lease is selected.
func (f *search) hasHolder(holder token.Holder) (bool, error) {
	at, mark := state.RecordOf(holder.Name)
	if f.selected[at] {
		return true, nil
	}
	home, open := f.root.In(at.Namespace)
	// Only the record of a revoked token knew its entity. The lease is already being revoked, so
	// selecting it by mistake only makes the order wait.
	isForgotten := func() bool { return open && at.Path != "" && home.Index(at.Path) == nil }
	if f.scope.NamesIdentities() && isForgotten() {
		return true, nil
	}
	if mark == state.HolderSelf && at.Path != "" {
		return false, nil
	}
	who := cutoff.Who{Namespace: at.Namespace, Origin: holder.Origin}
	if open && mark == state.HolderEntity && f.scope.NamesIdentities() {
		var err error
		if who.Entity, err = f.entity(home, path.Base(at.Path), nil); err != nil {
			return false, err
		}
	}
	return f.scope.HasCaller(f.root, &who) && (mark != state.HolderParent || !f.scope.Whole()), nil
}
