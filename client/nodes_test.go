package client_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestDeadNodeIsSkipped(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		dead := cluster.node(nil)
		dead.server.Stop()
		alive := cluster.node(func(context.Context, call) (any, error) { return object(1, `{}`), nil })
		c := cluster.client(client.Config{}, dead, alive)
		for range 3 {
			if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestAnswerTellsMoreThanDeadNodes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		alone := cluster.node(func(context.Context, call) (any, error) {
			return nil, refusal(codes.Unavailable, "unavailable", "no leader")
		})
		dead := cluster.node(nil)
		dead.server.Stop()
		for range 4 { // calls begin at any node
			_, err := cluster.client(client.Config{FailFast: true, Timeout: 50 * time.Millisecond}, dead, alone, dead).KV("").Get(t.Context(), "a")
			if err == nil || !strings.Contains(err.Error(), "no leader") {
				t.Errorf("got %v", err)
			}
		}
	})
}

// A node that was removed says by itself that it is sealed, and so the cluster seemed to be.
func TestStatusIsThatOfANodeThatServes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		node := func(sealed bool) *fakeNode {
			return cluster.node(func(context.Context, call) (any, error) {
				return &conclavev1.StatusResponse{Initialized: true, Sealed: sealed}, nil
			})
		}
		removed, serving, dead := node(true), node(false), cluster.node(nil)
		dead.server.Stop()
		for name, tt := range map[string]struct {
			nodes  []*fakeNode
			sealed bool
		}{
			"another serves":           {[]*fakeNode{removed, dead, serving}, false},
			"no other can be reached":  {[]*fakeNode{removed, dead}, true},
			"all are sealed":           {[]*fakeNode{removed, node(true)}, true},
			"the removed one is alone": {[]*fakeNode{removed}, true},
		} {
			s, err := cluster.client(client.Config{FailFast: true}, tt.nodes...).Sys().Status(t.Context(), new(conclavev1.StatusRequest))
			if err != nil || s.GetSealed() != tt.sealed {
				t.Errorf("%s: %v, %v", name, s, err)
			}
		}
	})
}

func TestFrozenNodeIsLeft(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		frozen := cluster.node(func(ctx context.Context, _ call) (any, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		})
		alive := cluster.node(func(context.Context, call) (any, error) { return put(1), nil })
		c := cluster.client(client.Config{}, frozen, alive)
		if _, err := c.KV("").Put(t.Context(), "a", client.Bytes(nil)); err != nil {
			t.Fatal(err)
		}
		if a, b := frozen.seen()[0].Header[key], alive.seen()[0].Header[key]; !cmp.Equal(a, b) {
			t.Errorf("repeated under another key: %v, %v", a, b)
		}
	})
}

func TestWritesFollowTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		leader := cluster.node(func(context.Context, call) (any, error) { return put(1), nil })
		var hint atomic.Value
		hint.Store(leader.address)
		follower := cluster.node(func(ctx context.Context, c call) (any, error) {
			if c.Method == conclavev1.KV_Get_FullMethodName {
				return object(1, `{}`), nil
			}
			return put(1), grpc.SetHeader(ctx, metadata.Pairs("conclave-leader", hint.Load().(string)))
		})
		kv := cluster.client(client.Config{}, follower).KV("")
		write := func() {
			t.Helper()
			if _, err := kv.Put(t.Context(), "a", client.Bytes(nil)); err != nil {
				t.Fatal(err)
			}
		}
		testwait.Eventually(t, func() error {
			if write(); len(leader.seen()) == 0 {
				return errors.New("the leader got no write")
			}
			return nil
		})
		if _, err := kv.Get(t.Context(), "a"); err != nil || follower.seen()[len(follower.seen())-1].Method != conclavev1.KV_Get_FullMethodName {
			t.Error("reads stay where they are")
		}

		unreachable, err := cluster.listen()
		if err != nil {
			t.Fatal(err)
		}
		defer unreachable.Close()
		hint.Store(unreachable.Addr().String())
		leader.server.Stop()
		for range 3 {
			write()
		}
	})
}

func TestCallsReturnHome(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		cluster := newFakeCluster(t)
		var open atomic.Bool
		home := cluster.node(func(context.Context, call) (any, error) {
			if !open.Load() {
				return nil, refusal(codes.Unavailable, "sealed", "the node is sealed")
			}
			return object(1, `{}`), nil
		})
		other := cluster.node(func(context.Context, call) (any, error) { return object(1, `{}`), nil })
		c := cluster.client(client.Config{}, home, other)
		get := func() {
			t.Helper()
			if _, err := c.KV("").Get(t.Context(), "a"); err != nil {
				t.Fatal(err)
			}
		}
		get()
		open.Store(true)
		if get(); len(home.seen()) != 1 || len(other.seen()) != 2 {
			t.Errorf("calls do not stay away: %d at home, %d elsewhere", len(home.seen()), len(other.seen()))
		}
		c.LetTimePass()
		testwait.Eventually(t, func() error {
			if get(); len(home.seen()) != 2 {
				return errors.New("calls do not come back")
			}
			return nil
		})
	})
}
