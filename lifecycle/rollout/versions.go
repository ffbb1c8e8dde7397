package rollout

import (
	"cmp"
	"maps"
	"slices"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// users is what the responding programs of an app have of one secret.
type users struct {
	// tested has each command whose programs take turns. It is true once one has the newest
	// version.
	tested map[string]bool
	// pending says that one of those has yet to try the newest version.
	pending bool
	// rolling says that a workload has yet to confirm the newest version.
	rolling         bool
	lowest, highest uint32
}

func (f *fleet) usersBySecret() map[string]*users {
	all := map[string]*users{}
	for _, p := range f.programs {
		isWorkload := p.Program.GetTakes() == turn.Workload
		if p.HasStopped() || !takesTurns(p) && !isWorkload {
			continue
		}
		silent, o := f.isSilent(p), f.outcomeOf(p)
		for secret, use := range p.Uses {
			if silent || use.Stopped != 0 || use.Version == 0 {
				continue
			}
			if all[secret] == nil {
				all[secret] = &users{tested: map[string]bool{}}
			}
			u, isBehind := all[secret], f.isOutdated(secret, use)
			u.lowest, u.highest = min(cmp.Or(u.lowest, use.Version), use.Version), max(u.highest, use.Version)
			if isWorkload {
				u.rolling = u.rolling || isBehind
				continue
			}
			hasTried := hasVersion(o.GetChanges(), secret)
			u.tested[p.Program.Command] = u.tested[p.Program.Command] || !isBehind && p.Program.State != turn.Updating || hasTried && o.Result == turn.Unread
			u.pending = u.pending || isBehind && !hasTried
		}
	}
	return all
}

// isTested reports whether the newest version has passed with each command.
func (u *users) isTested() bool {
	return !slices.Contains(slices.Collect(maps.Values(u.tested)), false)
}

// advanceVersions decides which versions programs get when they start.
func (f *fleet) advanceVersions() {
	used := f.usersBySecret()
	for secret, x := range f.record.Secrets {
		isGone := f.newest(secret) < max(x.Cleared, 1)
		isCrowded := len(f.record.Secrets) > readers.MaxUses && used[secret] == nil && !f.isStopped(secret)
		if isGone || isCrowded {
			delete(f.record.Secrets, secret)
		}
	}
	for secret, u := range used {
		x := f.record.Secrets[secret]
		if x == nil && f.newest(secret) >= u.highest {
			x = new(peerv1.RolloutRecord_Secret)
			f.record.Secrets[secret] = x
		}
		if x != nil && f.hasLapsed(secret, x, u) {
			x.Stable, x.Cleared = max(x.Stable, u.highest), max(x.Cleared, u.highest)
		}
	}
	for secret, x := range f.record.Secrets {
		u, newest := cmp.Or(used[secret], new(users)), f.newest(secret)
		x.Guarded = len(u.tested) > 0
		if u.lowest < newest { // the next change can come before this job has seen the last complete
			x.Stable, x.Cleared = max(x.Stable, u.lowest), max(x.Cleared, u.lowest)
		}
		isComplete := u.isTested() && !u.pending && !u.rolling
		switch {
		case f.isStopped(secret), used[secret] == nil:
		case f.mustReplace(secret, x.Stable), isComplete:
			x.Stable, x.Cleared = newest, newest
		case u.isTested():
			x.Cleared = newest
		}
	}
}

// hasLapsed reports whether no program has kept the versions of a secret current, so that they must
// begin with what the programs run with.
func (f *fleet) hasLapsed(secret string, x *peerv1.RolloutRecord_Secret, u *users) bool {
	return x.Stable == 0 || !x.Guarded && !u.rolling && !f.isStopped(secret)
}
