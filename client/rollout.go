package client

import (
	"context"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Rollout returns how far the newest values have reached the app's programs.
func (a *App) Rollout(ctx context.Context) (*conclavev1.Rollout, error) {
	return exchange(ctx, a.cluster, "read", a.path+"/rollout", new(conclavev1.Nothing), new(conclavev1.Rollout))
}

// RetryRollout clears a stop, and lets programs try the failed versions again, in turns.
func (a *App) RetryRollout(ctx context.Context) (*conclavev1.Rollout, error) {
	return a.resumeRollout(ctx, "retry")
}

// SkipTurns gives all programs the newest versions. None is restored after a failure.
func (a *App) SkipTurns(ctx context.Context) (*conclavev1.Rollout, error) {
	return a.resumeRollout(ctx, "now")
}

func (a *App) resumeRollout(ctx context.Context, action string) (*conclavev1.Rollout, error) {
	return exchange(ctx, a.cluster, "write", a.path+"/rollout", &conclavev1.ResumeRolloutRequest{Action: action}, new(conclavev1.Rollout))
}
