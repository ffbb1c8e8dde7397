package namespace

import (
	"context"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// A namespace is sealed or deleted at once if its mounts have nothing to take back. Otherwise the
// call closes it to its callers and revokes its leases, and the job of the leader does the rest
// when all targets are done: it needs the keys of the namespace until then.

// Leases are what mounts have given.
type Leases interface {
	// Left counts what is to be taken back in a namespace and those in it, as far as they are open.
	Left(v *state.View) uint64
	Remaining(v *state.View) ([]*conclavev1.NamespaceEnd_Account, error)
}

const (
	// receiptsPrefix is where the receipt of a namespace is kept, by its name, if the call that
	// deleted it could not answer with it.
	receiptsPrefix = "core/namespace-receipts/"
	receiptsFor    = 30 * 24 * time.Hour
	// finishPause is the time between two searches for namespaces that can end now.
	finishPause = 500 * time.Millisecond
	// longAgo is when a namespace expires that is to end: before any time that a cluster can have.
	longAgo = 1 << 30
)

// meant finds the namespace that a call is to end.
func meant(tx *state.Tx, name string, in *conclavev1.EndNamespaceRequest) (*peerv1.NamespaceRecord, error) {
	record, err := namespaceOf(tx, name)
	if err == nil && in.Id != "" && in.Id != record.Id {
		return record, fault.New(fault.NotFound, "the namespace with this ID was deleted, and another namespace now has its name")
	}
	return record, err
}

// put writes the record of a namespace. One that is to end counts as expired.
func put(tx *state.Tx, name string, r *peerv1.NamespaceRecord) error {
	expires := int64(0)
	if r.Ending != "" {
		expires = longAgo
	}
	return state.Write(tx, state.NamespacesPrefix+name, r, expires)
}

// drain makes sure that nothing is left to take back in a namespace that is to end in a way, and
// returns nil then. Otherwise it closes the namespace, and returns how far it is. By force it lists
// what remains at the targets, and the namespace can end now.
func (s *Store) drain(tx *state.Tx, name string, r *peerv1.NamespaceRecord, way string, force bool) (*conclavev1.NamespaceEnd, error) {
	v, open := tx.View.In(r.Id)
	switch {
	case tx.View.Opening(r.Id): // nobody knows yet what it has
		return nil, state.ErrNamespaceOpening
	case !open:
		return nil, nil
	}
	out := &conclavev1.NamespaceEnd{State: way, NamespaceId: r.Id, Left: s.Leases.Left(v)}
	switch {
	case out.Left == 0:
		guardPromises(tx, v)
		return nil, nil
	case force:
		guardPromises(tx, v)
		mount.Revoke(tx.In(v), mount.All) // for when it is open again
		var err error
		out.Accounts, err = s.Leases.Remaining(v)
		return out, err
	case r.Ending == way:
		return out, nil
	}
	mount.Revoke(tx.In(v), mount.All)
	r.Ending = way
	return out, put(tx, name, r)
}

// outOfReach counts the leases with which a namespace and those in it were sealed by force.
func outOfReach(above *state.View, r *peerv1.NamespaceRecord) (n uint64, err error) {
	n = r.Leases
	v, open := above.In(r.Id)
	if !open {
		return n, nil
	}
	for path := range v.Scan(state.NamespacesPrefix, "") {
		inner, err := state.Read(v.Begin(false), path, new(peerv1.NamespaceRecord))
		if err != nil {
			return 0, err
		}
		more, err := outOfReach(v, inner)
		if err != nil {
			return 0, err
		}
		n += more
	}
	return n, nil
}

// guardPromises makes the commit depend on nothing being given meanwhile in a namespace and those
// in it.
func guardPromises(tx *state.Tx, v *state.View) {
	mount.Promises(tx.In(v), "")
	for path := range v.Scan(state.KeysPrefix, "") {
		if in, open := v.In(strings.TrimPrefix(path, state.KeysPrefix)); open {
			guardPromises(tx, in)
		}
	}
}

// finish ends the namespaces that wait for nothing any more, those included that a former leader
// has closed.
func (s *Store) finish(ctx context.Context, _ uint64) error {
	for sleep.About(ctx, finishPause) {
		root, err := s.host.View()
		if err != nil {
			continue
		}
		for of := range root.Overdue(s.host.Node().Now()) {
			if of.Path != state.NamespacesPrefix {
				continue
			}
			in, _ := root.In(of.Namespace)
			for path := range in.Expired(of.Path, s.host.Node().Now()) {
				name := strings.TrimPrefix(path, state.NamespacesPrefix)
				if err := s.finishOne(ctx, of.Namespace, name); err != nil && ctx.Err() == nil {
					s.host.Logger().Warn("cannot remove the keys of a closed namespace yet; retrying", "cause", fault.Detail(err))
				}
			}
		}
	}
	return nil
}

func (s *Store) finishOne(ctx context.Context, above, name string) error {
	var id, way string
	ended, err := domain.ChangeIn(ctx, s.host, above, func(tx *state.Tx) error {
		record, err := namespaceOf(tx, name)
		if err != nil || record.Ending == "" {
			return err
		}
		id, way = record.Id, record.Ending
		guard.Closing.Exempt(tx)
		if left, err := s.drain(tx, name, record, way, false); err != nil || left != nil {
			return err
		}
		if way == state.Sealing {
			if err := s.mayClose(tx, record); err != nil { // a rekey may have completed since the request
				return err
			}
			return s.close(tx, name, record)
		}
		now := s.host.Node().Now()
		receipt, err := s.destroy(tx, name, record, now)
		if err != nil {
			return err
		}
		receipt.Ending = &conclavev1.NamespaceEnd{State: "deleted", NamespaceId: record.Id}
		return state.Write(tx, receiptsPrefix+name, receipt, now.Add(receiptsFor).Unix())
	})
	if !ended {
		return err
	}
	return s.host.NoteIn(id, "jobs/namespaces", audit.Field{Name: "ended", Value: way})
}

// receiptOf returns the receipt of a namespace that the job has deleted, nil if there is none.
func receiptOf(tx *state.Tx, name string, in *conclavev1.EndNamespaceRequest) (*conclavev1.DestructionReceipt, error) {
	r, err := state.Read(tx, receiptsPrefix+name, new(conclavev1.DestructionReceipt))
	if err != nil || len(r.Statement) == 0 || in.Id != "" && in.Id != r.GetEnding().GetNamespaceId() {
		return nil, err
	}
	return r, nil
}

// forgetReceipt makes room for the receipt of another namespace of the same name.
func forgetReceipt(tx *state.Tx, name string) {
	if tx.View.RevisionOf(receiptsPrefix+name) != 0 {
		tx.Delete(receiptsPrefix + name)
	}
}
