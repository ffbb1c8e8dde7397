package breakglass

import (
	"fmt"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/lease"
	"github.com/conclave-secrets/conclave/core/rotation"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// hit buffers what an order does to a target next, and returns the status after that.
func (s *Store) hit(e *entry, t *target) (status, detail string, err error) {
	in, open := e.tx.View.In(t.Namespace)
	if !open && isDeleted(e.tx.View, t.Namespace) {
		return order.Skipped, "its namespace was deleted", nil
	}
	if !open {
		return order.Failed, "its namespace is sealed: unseal it, then resume the order", nil
	}
	tx := e.tx.In(in)
	switch t.Shown.Kind {
	case kindNode, kindKeyTerm, kindAuthority, kindRootKey:
		return s.replaceKey(e, t)
	case kindSecret, kindStatic:
		if exposed, err := s.isExposed(e); exposed || err != nil {
			return t.Shown.Status, t.Shown.Detail, err
		}
		return s.rotate(e, tx, t)
	case kindLease:
		return endLease(tx, e.now, t)
	case kindSecretID:
		prefix, record := splitRecord(t.Record)
		if m := s.Mounts.ByPrefix(in, prefix); m != nil {
			err = m.Engine.Roles.EndProof(tx.Below(prefix), record)
		}
		return order.Done, "revoked", err
	case kindToken, kindCertificate, kindWrapped:
		if e.has(order.Revoke) {
			tx.Delete(t.Record)
			return order.Done, "revoked", nil
		}
	}
	return order.Done, "cut off", nil
}

// isDeleted tells a namespace that is gone from one that is sealed.
func isDeleted(root *state.View, namespace string) bool {
	if _, open := root.In(namespace); open {
		return false
	}
	all, known := root.Within()
	return known && !slices.Contains(all, namespace)
}

func endLease(tx *state.Tx, now time.Time, t *target) (status, detail string, err error) {
	if t.Shown.Status == order.Planned {
		return order.Waiting, "", lease.Expire(tx, now, t.Record)
	}
	gone, failure, err := lease.TakenBack(tx.View, t.Record, t.Shown.Name)
	if gone {
		return order.Done, "revoked", err
	}
	return order.Waiting, failure, err
}

func (s *Store) rotate(e *entry, tx *state.Tx, t *target) (status, detail string, err error) {
	rotates := e.has(order.Rotate) || e.has(order.Access)
	if !rotates && e.Scope.Node == "" {
		return order.Done, "cut off", nil
	}
	prefix, name := splitRecord(t.Record)
	if tx.View.RevisionOf(t.Record) == 0 || !s.Mounts.Has(tx.View, prefix) {
		return order.Manual, "the secret was removed: make sure that its value is no longer accepted anywhere", nil
	}
	if t.Shown.Status == order.Waiting {
		status, err := rotation.StatusOf(tx.View, t.Record)
		switch step, failure := status.Step, status.Failure; {
		case err != nil || step != "" && (failure == "" || e.age() < day): // the rotation itself never gives up
			return order.Waiting, failure, err
		case failure != "":
			return order.Failed, failure, nil
		}
		return order.Done, "rotated", nil
	}
	item, err := s.Inventory.FindKey(tx, e.now, t.Record)
	if item == nil || err != nil {
		return order.Manual, noRotator, err
	}
	value := fmt.Sprintf("%d %x", item.Generation, item.Identity)
	if t.Before != "" && t.Before != value {
		return order.Done, "replaced", err
	}
	if t.Before = value; !rotates {
		return order.Manual, "treat it as exposed: replace the value", nil
	}
	if tx.View.Index(t.Record).Gone {
		return order.Manual, "the secret is deleted: make sure that its value is no longer accepted anywhere, or write a new value", nil
	}
	begun, err := s.Rotations.Compromise(tx, e.now, s.Mounts.PathOf(tx.View, prefix)+"/"+name)
	if !begun {
		return order.Manual, noRotator, err
	}
	return order.Waiting, "", err
}
