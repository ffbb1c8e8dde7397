package rollout

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// Blocker names a program that would keep the current value of a secret after a rotation, or
// returns "". Only apps with turns block, because a postponement is new behavior.
func (s *Store) Blocker(v *state.View, now time.Time, secret string) (string, error) {
	programs, err := s.Readers.ProgramsOutside(v, secret, "")
	if err != nil {
		return "", err
	}
	fleets := map[string]*fleet{}
	for _, p := range programs {
		if fleets[p.App] == nil {
			if fleets[p.App], err = s.fleetOf(v.Begin(false), now, p.App, nil); err != nil {
				return "", err
			}
		}
		f := fleets[p.App]
		switch o := f.outcomeOf(p); {
		case !f.turns || p.State(v, now) != readers.Running:
		case p.Program.GetTakes() == turn.Never:
			return fmt.Sprintf("a program on %s takes no changes; let it restart or reload, or stop it", hostOf(p)), nil
		case p.Uses[secret].Unread:
			return fmt.Sprintf("a program on %s has not read the last change; restart it", hostOf(p)), nil
		case o.GetResult() == turn.Failed && hasVersion(o.Changes, secret):
			return fmt.Sprintf("a program on %s failed with the last change; see '%s'", hostOf(p), advice.ForApp(p.App).Command("env rollout")), nil
		}
	}
	return "", nil
}

// NotResponding returns the instance IDs of an app's programs that have missed a change or a turn.
func (s *Store) NotResponding(v *state.View, now time.Time, app string) (map[string]bool, error) {
	all, err := s.Readers.Programs(v, func(id string) bool { return id == app })
	if err != nil {
		return nil, err
	}
	f, err := s.fleetOf(v.Begin(false), now, app, all[app])
	if err != nil {
		return nil, err
	}
	late := map[string]bool{}
	for _, p := range f.programs {
		late[p.Caller.Instance] = !p.HasStopped() && f.hasMissedChange(p)
	}
	return late, nil
}

// hasMissedChange reports whether a program that promised to take changes has not responded to one.
func (f *fleet) hasMissedChange(p readers.Program) bool {
	return f.isSilent(p) && p.Program.GetTakes() != turn.Never
}

// Frozen returns the host of a running program that takes no changes, and has a secret in a version
// below the given one, or "".
func (s *Store) Frozen(v *state.View, now time.Time, secret string, below uint32) (string, error) {
	programs, err := s.Readers.ProgramsOutside(v, secret, "")
	for _, p := range programs {
		if p.State(v, now) == readers.Running && p.Program.GetTakes() == turn.Never && p.Uses[secret].Version < below {
			return hostOf(p), nil
		}
	}
	return "", err
}

// Holders says what could still give programs an earlier version of a secret. Obstacles need a
// person, and rollouts end by themselves. It examines an app, and those of the secret's programs.
func (s *Store) Holders(v *state.View, now time.Time, secret string, version uint32, app string) (obstacles, rollouts []string, err error) {
	programs, err := s.Readers.ProgramsOutside(v, secret, "")
	if err != nil {
		return nil, nil, err
	}
	byApp := map[string][]readers.Program{app: nil}
	for _, p := range programs {
		byApp[p.App] = append(byApp[p.App], p)
	}
	for _, id := range slices.Sorted(maps.Keys(byApp)) {
		f, err := s.fleetOf(v.Begin(false), now, id, byApp[id])
		if err != nil {
			return nil, nil, err
		}
		switch x := f.record.Secrets[secret]; {
		case f.isStopped(secret) && f.areNewest(f.stopOf(secret).Changes):
			obstacles = append(obstacles, "the rollout of "+id+", which has stopped; see '"+advice.ForApp(id).Command("env rollout")+"', or cancel the rotation")
		case f.turns && x.GetGuarded() && x.Stable < version:
			rollouts = append(rollouts, "the rollout of "+id)
		}
		if slices.ContainsFunc(f.programs, func(p readers.Program) bool { return f.staysBehind(p, secret, version) }) {
			obstacles = append(obstacles, "programs of "+id+" that take no changes, or do not respond")
		}
	}
	return obstacles, rollouts, nil
}

// staysBehind reports whether a running program lacks a version, and is not about to take it.
func (f *fleet) staysBehind(p readers.Program, secret string, version uint32) bool {
	use := p.Uses[secret]
	if p.State(f.tx.View, f.now) != readers.Running {
		return false
	}
	return use.Unread || use.Version < version && (p.Program.GetTakes() == turn.Never || f.isSilent(p))
}

// HasWorkloads reports whether the sync controller delivers a secret.
func (s *Store) HasWorkloads(v *state.View, secret string) bool {
	programs, _ := s.Readers.ProgramsOutside(v, secret, "") // it only selects advice
	return slices.ContainsFunc(programs, func(p readers.Program) bool { return !p.HasStopped() && p.Program.GetTakes() == turn.Workload })
}
