package tidy

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Shred rids this node's disk of keys that were destroyed, whether or not the node is sealed,
// until ctx ends.
func Shred(ctx context.Context, host domain.Host) {
	for done := uint64(0); sleep.About(ctx, time.Second); {
		if r, ok := host.State().Get(fsm.Open(state.OpenShred)); ok && r.Revision != done {
			if err := host.Node().Shred(r.Revision); err != nil {
				host.Logger().Warn("destroyed keys are still on disk; retrying", "cause", fault.Detail(err))
				continue
			}
			done = r.Revision
			host.Logger().Info("destroyed keys were erased from disk", "revision", done)
		}
	}
}
