package member

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// confirmTimeout is how long the members have to confirm a change.
	confirmTimeout = 3 * time.Second
	confirmPause   = 20 * time.Millisecond
)

// Behind is the failure of a member that responds, but on which a change is not in effect.
const Behind Failure = "it has not applied the change"

// Outdated is the failure of an unsealed member that may apply a change without understanding it.
const Outdated Failure = "it is outdated, and not known to be sealed"

// Confirm runs check for all members concurrently, and repeats it while a member is Behind. A
// member has confirmed when check returns no failure.
func Confirm(ctx context.Context, host domain.Host, check func(ctx context.Context, server string) Failure) *conclavev1.NodeConfirmation {
	timeout := confirmTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2) // the caller must still receive the result
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	servers := slices.Sorted(maps.Keys(All(host.State())))
	failures := make([]Failure, len(servers))
	var checking sync.WaitGroup
	for i, server := range servers {
		checking.Go(func() { failures[i] = awaitMember(ctx, server, check) })
	}
	checking.Wait()
	out := new(conclavev1.NodeConfirmation)
	for i, server := range servers {
		if failures[i] == "" {
			out.Confirmed = append(out.Confirmed, NodeID(server))
		} else {
			out.Unconfirmed = append(out.Unconfirmed, &conclavev1.NodeConfirmation_Missing{Node: NodeID(server), Reason: string(failures[i])})
		}
	}
	return out
}

func awaitMember(ctx context.Context, server string, check func(context.Context, string) Failure) Failure {
	failure := check(ctx, server)
	for failure == Behind && sleep.For(ctx, confirmPause) {
		failure = check(ctx, server)
		if failure != "" && ctx.Err() != nil {
			return Behind // the timeout has interrupted the last check
		}
	}
	return failure
}

// ConfirmApplied reports which members no longer serve a state from before a revision: they have
// applied the revision, or are sealed. The caller must not hold the keys.
func ConfirmApplied(ctx context.Context, host domain.Host, revision uint64) *conclavev1.NodeConfirmation {
	return Confirm(ctx, host, func(ctx context.Context, server string) Failure {
		reply := Ask[*conclavev1.NodeStatus](ctx, host, confirmTimeout, server, new(peerv1.StatusQuery))
		switch {
		case reply.Failure == Sealed && cannotAsk(host):
			return Unreachable
		case reply.Failure == Sealed:
			return ""
		case isOutdated(host, server):
			return Outdated
		case reply.Failure != "":
			return reply.Failure
		case reply.Response.Revision < revision:
			return Behind
		}
		return ""
	})
}

// cannotAsk reports whether this node is sealed. Ask then fails as if the member were.
func cannotAsk(host domain.Host) bool {
	done, err := host.Use()
	if err == nil {
		done()
	}
	return err != nil
}
