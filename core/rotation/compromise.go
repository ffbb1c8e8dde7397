package rotation

import (
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// Rotatable returns what tells whether a policy of a namespace has a rotator for a secret.
func Rotatable(v *state.View) (func(m *mount.Mount, path string, x *engine.Index) bool, error) {
	all, err := loadRules(v.Begin(false))
	return func(m *mount.Mount, path string, x *engine.Index) bool { return all.of(path, x).fits(m, x) }, err
}

// Compromise begins a rotation without grace, and reports false if the secret has no rotator. The
// caller puts it on record.
func (s *Store) Compromise(tx *state.Tx, now time.Time, path string) (begun bool, err error) {
	x, err := s.find(tx, now, path)
	if err == errNoSecret {
		return false, nil
	}
	if err != nil || !x.rule.fits(x.mount, x.index) {
		return false, err
	}
	return true, (&turn{Store: s, secret: x}).begin(true)
}

// Progress returns the step of a secret's rotation, "" if none is under way, and why it has failed
// last. The secret is named by its record.
func Progress(v *state.View, record string) (step, failure string, err error) {
	r, err := state.Read(v.Begin(false), statesPrefix+record, new(peerv1.RotationRecord))
	return r.Step, r.Failure, err
}
