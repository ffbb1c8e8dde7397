package rollout

import (
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/core/state"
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
		case !f.turns || now.Sub(time.Unix(p.Caller.Last, 0)) > SilentAfter:
		case p.Program.GetTakes() == turn.Never:
			return fmt.Sprintf("a program on %s takes no changes; let it restart or reload, or stop it", hostOf(p)), nil
		case p.Uses[secret].Unread:
			return fmt.Sprintf("a program on %s has not read the last change; restart it", hostOf(p)), nil
		case o.GetResult() == turn.Failed && hasVersion(o.Changes, secret):
			return fmt.Sprintf("a program on %s failed with the last change; see 'conclave env rollout'", hostOf(p)), nil
		}
	}
	return "", nil
}

// SilentAfter is when a program without any report is taken for gone. Each confirms at least daily.
const SilentAfter = 36 * time.Hour
