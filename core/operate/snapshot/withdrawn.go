package snapshot

import (
	"bytes"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var (
	errCompromised = fault.New(fault.Precondition, "its value in the snapshot is marked as compromised; keep the present value, or write a new one")
	errRevoked     = fault.New(fault.Precondition, "its value in the snapshot is revoked: a worker has seen its issuer reject it; keep the present value, or see 'conclave env rotate --help'")
)

// checkWithdrawn rejects a saved value that is marked as compromised or proven revoked. Earlier
// releases removed a mark with its secret, so the snapshot's mark applies unless the secret has
// lived on.
func (m *merger) checkWithdrawn(tx *state.Tx, n *namespace, t *target, path string, saved *engine.Record) error {
	key, now := t.prefix+path, m.Host.Node().Now()
	tx.Guard(state.CompromisedPrefix + key)
	tx.Guard(state.SchedulesPrefix + key)
	savedMark, err := n.get(state.CompromisedPrefix + t.savedPrefix + path)
	isKnown := savedMark != nil || tx.View.RevisionOf(state.CompromisedPrefix+key) != 0 || tx.View.RevisionOf(state.SchedulesPrefix+key) != 0
	if err != nil || !isKnown {
		return err
	}

	live := *t.live
	live.Engine = t.engine // a preview has not upgraded the mount
	was, compromised, err := m.savedEntry(tx.View.Begin(false), n, t, &live, path, saved)
	switch {
	case err != nil || was == nil || was.Deleted:
		return err
	case compromised:
		return errCompromised
	}

	present, _, err := m.Entry(tx, now, &live, path)
	if err != nil {
		return err
	}
	if t.has(tx, path) && succeeds(present, was) {
		revoked, err := m.IsRevoked(tx, now, &live, path, was.Version)
		if revoked {
			return errRevoked
		}
		if err != nil || m.out.Own { // the cluster has the saved mark, unless it was dismissed
			return err
		}
	}
	if savedMark == nil {
		return nil
	}

	scratch := tx.View.Begin(false)
	scratch.Put(state.CompromisedPrefix+t.savedPrefix+path, savedMark)
	if _, compromised, err = m.savedEntry(scratch, n, t, t.saved, path, saved); compromised {
		return errCompromised
	}
	return err
}

// succeeds reports whether a secret, which may be nil, is a saved one or a later version of it.
func succeeds(present, saved *engine.Entry) bool {
	return present != nil && bytes.Equal(present.Identity, saved.Identity) && present.Version >= saved.Version
}

// savedEntry puts a saved secret into a mount, in a transaction that is never committed, and
// returns its entry in the inventory, and whether it is marked.
func (m *merger) savedEntry(scratch *state.Tx, n *namespace, t *target, in *mount.Mount, path string, saved *engine.Record) (*engine.Entry, bool, error) {
	scratch.Put(in.Prefix+path, saved)
	err := n.eachPart(t, path, saved, func(part string, r *engine.Record) error {
		scratch.Put(in.Prefix+part, r)
		return nil
	})
	if err != nil {
		return nil, false, err
	}
	return m.Entry(scratch, m.Host.Node().Now(), in, path)
}
