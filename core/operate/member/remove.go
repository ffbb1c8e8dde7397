package member

import (
	"context"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// awaitOtherVoters returns when each voter except one has responded since the call, or counts as
// lost. A voter that has just stopped would otherwise pass for one that keeps the quorum.
func (s *Store) awaitOtherVoters(ctx context.Context, except string) error {
	began := time.Now()
	for !inject.Off("removal-wait") {
		waited := time.Since(began)
		if !slices.ContainsFunc(s.host.Node().Servers(), func(v cluster.Server) bool {
			return v.Voter && !v.Leader && NodeID(v.ID) != except && reachable(v) && v.Seen >= waited
		}) {
			break
		}
		if !sleep.For(ctx, 50*time.Millisecond) {
			return context.Cause(ctx)
		}
	}
	return nil
}
