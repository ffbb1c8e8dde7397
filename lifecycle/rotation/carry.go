package rotation

import (
	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Carry gives the copy with a key the pause of its source, and after a move also its exception. It
// rejects a move during a rotation, whose target may already have a value that the move omits.
func Carry(tx *state.Tx, source *inventory.Item, key string, moved bool) error {
	r, err := state.Read(tx, statesPrefix+source.Key, new(peerv1.RotationRecord))
	if err != nil {
		return err
	}
	if moved && r.Id != "" {
		return fault.New(fault.Precondition, "a rotation of %s is at the step %s; wait until it has finished, or run 'conclave rotation cancel'", source.Path, r.Step)
	}
	kept := &peerv1.RotationRecord{Paused: r.Paused, Pause: r.Pause}
	if moved {
		kept.Exception, kept.ExceptionRequester = r.Exception, r.ExceptionRequester
	}
	if proto.Size(kept) == 0 {
		return nil
	}
	return state.Write(tx, statesPrefix+key, kept, 0)
}
