package inventory

import (
	"time"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// A restore asks about the secrets of mounts that may be disabled, so it cannot use paths.

// EntryIn returns a secret of a mount, or nil, and whether its present value is marked.
func EntryIn(tx *state.Tx, now time.Time, m *mount.Mount, name string) (e *engine.Entry, compromised bool, err error) {
	item, err := first(sourcesOf(m, ""), tx, now, name)
	if item == nil || err != nil {
		return nil, false, err
	}
	return &item.Entry, item.Compromised != nil, nil
}

// IsProvenRevokedIn reports whether a worker has seen the issuer reject a version of a secret.
func IsProvenRevokedIn(tx *state.Tx, now time.Time, m *mount.Mount, name string, version uint32) (bool, error) {
	item, err := first(sourcesOf(m, ""), tx, now, name)
	if item == nil || err != nil {
		return false, err
	}
	status, err := StatusOf(tx, now, item, version, "")
	return status.Validity == ProvenRevoked, err
}
