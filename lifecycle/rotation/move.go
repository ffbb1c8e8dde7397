package rotation

import (
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Move gives a secret the pause that it had before it moved to the given key, and names what does
// not move. An exception does not, because it was approved for one path. Move fails during a
// rotation, whose target may already have a value that the move omits.
func Move(tx *state.Tx, now time.Time, source *inventory.Item, key string) (left []string, err error) {
	x, err := newSecret(tx, now, source, nil)
	if err != nil {
		return nil, err
	}
	if x.r.Id != "" {
		return nil, fault.New(fault.Precondition, "a rotation of %s is at the step %s; wait until it has finished, see 'conclave rotation why'", source.Path, x.r.Step)
	}
	if x.rule != nil {
		return nil, fault.New(fault.Precondition, "a schedule rotates %s; an admin must first run '%s --stop'", source.Path, ScheduleCommand(x.schedule.Settings))
	}
	if read := x.stored().Pending; read != nil {
		if value, err := read(x.call()); err != nil {
			return nil, err
		} else if value != nil {
			left = append(left, "the pending value (which the target may already use)")
		}
	}
	if x.r.Exception != nil {
		left = append(left, "the rotation exception")
	}
	if !x.r.Paused {
		return left, nil
	}
	return left, state.Write(tx, statesPrefix+key, &peerv1.RotationRecord{Paused: true, Pause: x.r.Pause}, 0)
}
