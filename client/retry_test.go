package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const key = "conclave-idempotency-key"

func TestUnknownOutcomeIsRepeatedUnderTheSameKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		var dying *fakeNode
		dying = cluster.node(func(ctx context.Context, _ call) (any, error) {
			go dying.server.Stop() // after the write, before the answer
			<-ctx.Done()
			return nil, ctx.Err()
		})
		unsure := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unknown, "unknown", "the leader was lost")
		})
		alive := cluster.node(func(context.Context, call) (any, error) { return put(7), nil })
		version, err := cluster.client(client.Config{}, dying, unsure, alive).KV("").Put(t.Context(), "a", client.Bytes(nil))
		if err != nil || version.Number != 7 {
			t.Fatalf("got %v %v", version, err)
		}
		first := dying.seen()[0].Header[key]
		if len(first) != 1 || !cmp.Equal(first, unsure.seen()[0].Header[key]) || !cmp.Equal(first, alive.seen()[0].Header[key]) {
			t.Errorf("keys differ: %v, %v, %v", first, unsure.seen(), alive.seen())
		}
		for i, node := range []*fakeNode{dying, unsure, alive} {
			if marks := node.seen()[0].Header["conclave-overtakes"]; len(marks) != min(i, 1) {
				t.Errorf("attempt %d is marked with %v", i+1, marks)
			}
		}
	})
}

func TestUnsealIsNotRepeatedBlindly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		unsure := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unknown, "unknown", "the leader was lost")
		})
		other := cluster.node(func(context.Context, call) (any, error) { return &conclavev1.UnsealResponse{}, nil })
		_, err := cluster.client(client.Config{}, unsure, other).Sys().Unseal(t.Context(), &conclavev1.UnsealRequest{})
		if !errors.Is(err, client.ErrUnknown) || len(other.seen()) != 0 {
			t.Errorf("got %v, and %d calls at the other node", err, len(other.seen()))
		}
	})
}

func TestOutcomeStaysUnknownWhenTimeRunsOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		received := make(chan struct{}, 1)
		node := cluster.node(func(ctx context.Context, _ call) (any, error) {
			received <- struct{}{}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		ctx, cancel := context.WithCancel(t.Context())
		go func() {
			<-received
			cancel()
		}()
		_, err := cluster.client(client.Config{}, node).KV("").Put(ctx, "a", client.Bytes(nil))
		if !errors.Is(err, client.ErrUnknown) || !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
		dead := cluster.node(nil)
		dead.server.Stop()
		ctx, cancel = context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err = cluster.client(client.Config{}, dead).KV("").Put(ctx, "a", client.Bytes(nil))
		if !errors.Is(err, client.ErrUnavailable) || !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), dead.address) {
			t.Errorf("a write that never left: got %v", err)
		}
	})
}

func TestSealedClusterIsAwaited(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		var open atomic.Bool
		node := cluster.node(func(context.Context, call) (any, error) {
			if !open.Load() {
				return nil, refusal(codes.Unavailable, "sealed", "the cluster is sealed")
			}
			return object(1, `{}`), nil
		})
		done := make(chan error, 1)
		go func() {
			_, err := cluster.client(client.Config{}, node).KV("").Get(t.Context(), "a")
			done <- err
		}()
		testwait.Eventually(t, func() error {
			if n := len(node.seen()); n < 3 {
				return fmt.Errorf("%d attempts", n)
			}
			return nil
		})
		open.Store(true)
		if err := <-done; err != nil {
			t.Error(err)
		}

		open.Store(false)
		_, err := cluster.client(client.Config{FailFast: true}, node).KV("").Get(t.Context(), "a")
		if !errors.Is(err, client.ErrSealed) {
			t.Errorf("FailFast: got %v", err)
		}
	})
}

func TestCallWaitsUntilItsQuotaHasRoom(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster, free := newFakeCluster(t), time.Now().Add(10*time.Second)
		node := cluster.node(func(context.Context, call) (any, error) {
			if time.Now().Before(free) {
				s, _ := status.New(codes.ResourceExhausted, "too many requests").WithDetails(&conclavev1.Error{Reason: "exhausted", NoEffect: true, RetryAfterMs: 10_000})
				return nil, s.Err()
			}
			return object(1, `{}`), nil
		})
		if _, err := cluster.client(client.Config{FailFast: true}, node).KV("").Get(t.Context(), "a"); !errors.Is(err, client.ErrExhausted) {
			t.Errorf("with FailFast: %v", err)
		}
		if _, err := cluster.client(client.Config{}, node).KV("").Get(t.Context(), "a"); err != nil || len(node.seen()) != 3 {
			t.Errorf("%d attempts in all, want 3: %v", len(node.seen()), err)
		}
	})
}

// The error was that of the last attempt, so it hid a sealed node behind nodes that were down.
func TestErrorNamesSealedNodeWhenOthersAreUnreachable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		sealed := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unavailable, "sealed", "the node is sealed")
		})
		dead := cluster.node(nil)
		dead.server.Stop()
		_, err := cluster.client(client.Config{FailFast: true}, sealed, dead).KV("").Get(t.Context(), "a")
		want := sealed.address + ": the node is sealed; " + dead.address + " cannot be reached"
		if !errors.Is(err, client.ErrUnavailable) || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("got %v, want ErrUnavailable with %q", err, want)
		}
	})
}
