package inventory

import (
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// CheckRevived rejects a transaction that makes a value readable or current again after a worker
// has seen its issuer reject it. A rollback is an ordinary write, so it compares outcomes.
func (s *Store) CheckRevived(tx *state.Tx, now time.Time) error {
	if !tx.View.Reaches(state.SchedulesPrefix, 1) {
		return nil
	}
	for key, r := range tx.Written() {
		isSecret := r != nil && !strings.HasPrefix(key.Path, corePrefix) && !strings.Contains(key.Path, engine.Private)
		if !isSecret || key.Namespace != tx.View.Namespace() || tx.View.RevisionOf(state.SchedulesPrefix+key.Path) == 0 {
			continue
		}
		before, err := s.versionedValues(tx.View.Begin(false), now, key.Path)
		if err != nil {
			return err
		}
		after, err := s.versionedValues(tx, now, key.Path)
		if err != nil {
			return err
		}
		if before == nil || after == nil {
			continue
		}
		if version, err := after.revivedSince(before); err != nil {
			return err
		} else if version != 0 {
			return fault.New(fault.Precondition, "version %d of %s is revoked: a worker has seen its issuer reject that value; "+
				"keep the current value, or replace it; see 'conclave env rotate --help'", version, after.item.Path)
		}
	}
	return nil
}

// versionedValues returns nil unless a versioned secret has the key.
func (s *Store) versionedValues(tx *state.Tx, now time.Time, key string) (*Values, error) {
	item, err := s.FindKey(tx, now, key)
	if item == nil || err != nil || item.source.Values == nil {
		return nil, err
	}
	return ValuesOf(tx, now, item)
}

// revivedSince returns the version whose proof applies to a value that has come back, or 0.
func (v *Values) revivedSince(before *Values) (uint32, error) {
	live, err := v.Live()
	if len(live) == 0 || err != nil {
		return 0, err
	}
	if current := live[0]; current.Validity == ProvenRevoked && v.isReadable(current.Version) {
		was, err := before.Live()
		isUnchanged := len(was) > 0 && was[0].Value == current.Value && before.isReadable(was[0].Version)
		if err != nil || !isUnchanged {
			return current.RevokedAs, err
		}
	}
	held, err := guard.Bookkeeping.Readers(v.item.source.Credentials).Held(v.item.source.call(v.tx, v.now, v.item.Name))
	for _, h := range held {
		if h.Current || before.isReadable(h.Version) || !v.isReadable(h.Version) {
			continue
		}
		if status, err := v.Status(h.Version, ""); err != nil || status.Validity == ProvenRevoked {
			return h.Version, err
		}
	}
	return 0, err
}

func (v *Values) isReadable(version uint32) bool {
	_, err := guard.Bookkeeping.Readers(v.item.source.Credentials).Value(v.item.source.call(v.tx, v.now, v.item.Name), version)
	return err == nil
}
