package token

import (
	"cmp"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// How long a token lives is decided as in Vault: by what its request or role asks for, within the
// limits of the role, of the auth method, and of the cluster where the method has none of its own.

// permitted is how old tokens of a login may become. Periodic ones may become older, but have to be
// renewed as often.
func permitted(l *engine.Login, c *conclavev1.AuthMethodConfig) time.Duration {
	if mount.EffectiveMax(c) > 0 { // which may be more than the cluster's
		return l.MaxTTL
	}
	return lowest(l.MaxTTL, MaxTTL)
}

// lifetime returns when a token expires that is made or renewed now, and notes in its record until
// when renewals can go on.
func lifetime(r *peerv1.TokenRecord, ttl uint64, most time.Duration, now time.Time) int64 {
	last := lowest(r.ExplicitMaxTtl, inSeconds(most))
	if r.PeriodSeconds > 0 {
		r.PeriodSeconds = lowest(r.PeriodSeconds, last)
		ttl, last = r.PeriodSeconds, r.ExplicitMaxTtl
	}
	expires := now.Unix() + int64(min(cmp.Or(ttl, inSeconds(usualTTL)), engine.Century))
	if r.Latest = 0; last > 0 {
		r.Latest = r.Created + int64(last)
		expires = min(expires, r.Latest)
	}
	return expires
}

func inSeconds(d time.Duration) uint64 { return uint64(d / time.Second) }

func duration(seconds uint64) time.Duration {
	return time.Duration(min(seconds, engine.Century)) * time.Second
}

// lowest is the lower of two limits, of which 0 is none.
func lowest[T uint64 | time.Duration](a, b T) T {
	if a == 0 || b != 0 && b < a {
		return b
	}
	return a
}

// Typed makes the token of a login what the settings of its method ask for.
func Typed(l *engine.Login, c *conclavev1.AuthMethodConfig) {
	switch kind := c.GetTokenType(); {
	case l == nil:
	case kind == "batch", kind == "default-batch" && l.AnyType:
		l.Batch = true
	case kind == "service":
		l.Batch = false
	}
}

// tuned fills in what the role has left to its method, whose own longest time holds for every role.
func tuned(l *engine.Login, c *conclavev1.AuthMethodConfig) *engine.Login {
	if l.TTL == 0 {
		l.TTL = time.Duration(mount.EffectiveDefault(c)) * time.Second
	}
	l.MaxTTL = lowest(l.MaxTTL, time.Duration(mount.EffectiveMax(c))*time.Second)
	return l
}

// createdTTLs returns the settings of auth/token: its default TTL in seconds or 0, and its maximum.
func (s *Store) createdTTLs(v *state.View) (usual uint64, most time.Duration, err error) {
	table, err := s.mounts.Table(v)
	if err != nil {
		return 0, 0, err
	}
	c := table.Record.GetTokens()
	return mount.EffectiveDefault(c), cmp.Or(duration(mount.EffectiveMax(c)), MaxTTL), nil
}

func neverExpires(r *peerv1.TokenRecord) bool {
	return slices.Contains(r.Policies, access.Root) && max(r.TtlSeconds, r.PeriodSeconds, r.ExplicitMaxTtl) == 0
}
