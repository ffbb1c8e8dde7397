package breakglass

import (
	"slices"

	"github.com/conclave-secrets/conclave/core/credential/lease"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/order"
)

// hit buffers what an order does to a target next, and returns the status after that.
func (s *Store) hit(e *entry, t *target) (status, detail string, err error) {
	if isCreated(t) {
		status, detail = s.followCreated(e, t)
		return status, detail, nil
	}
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
	case kindCache:
		return s.followCache(e, tx, t)
	case kindCopy:
		return s.followCopy(e, tx, t)
	case kindWebhook, kindPolicy, kindSync:
		return suspend(e, tx, t)
	case kindSchedule, kindProof:
		return s.distrust(e, tx, t)
	case kindSecret, kindStatic:
		if exposed, err := s.isExposed(e); exposed || e.suspending || err != nil {
			return t.Shown.Status, t.Shown.Detail, err
		}
		return s.replace(e, tx, t)
	case kindIssued, kindIssuer:
		return s.revokeIssued(e, tx, t)
	case kindRequester:
		if e.has(order.Revoke) {
			return order.Done, "revoked", s.endRequester(e, tx, t)
		}
	case kindUnstored, kindUnexpired:
		status, detail = e.awaitUnstored(t)
		return status, detail, nil
	case kindLease:
		return e.endLease(tx, t)
	case kindSecretID:
		prefix, record := splitRecord(t.Record)
		if m := s.Mounts.ByPrefix(in, prefix); m != nil {
			err = m.Engine.Auth.Roles.EndProof(tx.Below(prefix), record)
		}
		return order.Done, "revoked", err
	case kindToken, kindCertificate, kindWrapped, kindEnrollment:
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

func (e *entry) endLease(tx *state.Tx, t *target) (status, detail string, err error) {
	switch t.Shown.Status {
	case order.Planned:
		return order.Waiting, "", lease.Expire(tx, e.now, t.Record)
	case order.Residual:
		status, detail = e.settleResidual(t)
		return status, detail, nil
	}
	gone, failure, err := lease.TakenBack(tx.View, t.Record, t.Shown.Name)
	if gone && err == nil {
		return e.afterRevocation(tx, t)
	}
	if prefix, _ := splitRecord(t.Record[len(mount.Leases):]); tx.View.OnHold(prefix, "") {
		failure = "its mount is on hold until the cut-over, so the account still works: revoke the lease in Vault"
	}
	return order.Waiting, failure, err
}
