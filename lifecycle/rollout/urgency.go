package rollout

import (
	"cmp"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// isUrgent reports whether a program must take some changes without a turn, and keep them.
func (f *fleet) isUrgent(p readers.Program, all changes) bool {
	return slices.ContainsFunc(all, func(c *conclavev1.ProgramChange) bool {
		if c.Version == 0 {
			return f.hasOnePassword(c.Path)
		}
		return f.mustReplace(c.Path, p.Uses[c.Path].GetVersion())
	})
}

// hasOnePassword reports whether a secret is an account whose rotation invalidates its old value.
func (f *fleet) hasOnePassword(secret string) bool {
	item := f.item(secret)
	return item != nil && item.Kind != engine.KindSecret && !item.Alternates
}

// mustReplace reports whether a program must not keep a version of a secret.
func (f *fleet) mustReplace(secret string, version uint32) bool {
	if version == 0 || version >= f.newest(secret) {
		return false
	}
	if f.record.Secrets[secret].GetImmediate() == f.newest(secret) {
		return true
	}
	dead, known := f.dead[versionOf{secret, version}]
	if !known {
		var err error
		if item := f.item(secret); item != nil {
			dead, err = isDead(f.tx.View, f.now, item, version, f.turns)
		}
		f.dead[versionOf{secret, version}], f.err = dead, cmp.Or(f.err, err)
	}
	return dead
}

// isDead reports whether a replaced version no longer works, or is about to be revoked.
func isDead(v *state.View, now time.Time, item *inventory.Item, version uint32, hasTurns bool) (bool, error) {
	values, err := inventory.ValuesOf(v.Begin(false), now, item)
	if err != nil {
		return false, err
	}
	status, err := values.Status(version, "")
	isRejected := status.IsRevoked() || status.Retired || status.Superseded
	switch {
	case err != nil || isRejected:
		return isRejected, err
	case hasTurns: // a typo in the replacement of a value that is only leaked must not cause an outage
		return values.IsBeingRevoked(version)
	}
	return status.HasLeaked() && item.Compromised == nil, nil
}

// IsUnfitForCache reports whether a version of a secret is dead, or has a leaked value that the
// newest version replaces.
func (s *Store) IsUnfitForCache(v *state.View, now time.Time, secret string, version uint32) (bool, error) {
	if x := v.Index(secret); x == nil || version == 0 || version >= x.Version {
		return false, nil
	}
	item, err := s.Inventory.FindKey(v.Begin(false), now, secret)
	if item == nil || err != nil {
		return false, err
	}
	return isDead(v, now, item, version, false)
}
