package client_test

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// slowLink passes at most so many bytes a second to a node, and as many back. It counts them.
func (f *fakeCluster) slowLink(n *fakeNode, rate int) (slow *fakeNode, passed *atomic.Int64) {
	t := f.t
	l, err := f.listen()
	if err != nil {
		t.Fatal(err)
	}
	passed = new(atomic.Int64)
	ctx, cancel := context.WithCancel(context.Background())
	var links sync.WaitGroup
	carry := func(to, from net.Conn) {
		defer to.Close()
		tick, some := time.NewTicker(20*time.Millisecond), make([]byte, rate/50)
		defer tick.Stop()
		for range tick.C {
			n, err := from.Read(some)
			if err == nil {
				_, err = to.Write(some[:n])
			}
			if passed.Add(int64(n)); err != nil {
				return
			}
		}
	}
	links.Go(func() {
		for {
			a, err := l.Accept()
			if err != nil {
				return
			}
			b, err := f.dial(ctx, n.address)
			if err != nil {
				_ = a.Close()
				continue
			}
			context.AfterFunc(ctx, func() { _, _ = a.Close(), b.Close() })
			links.Go(func() { carry(b, a) })
			links.Go(func() { carry(a, b) })
		}
	})
	t.Cleanup(func() {
		cancel()
		_ = l.Close()
		links.Wait()
	})
	return &fakeNode{address: l.Addr().String()}, passed
}

// A node is not frozen because a value takes its time: an attempt that is cancelled begins anew,
// and on a slow link none arrives.
func TestLargeValuesArriveOverSlowLinks(t *testing.T) {
	t.Parallel()
	const size, rate = 1 << 20, 300 << 10 // takes longer than a silent node is waited for
	value := client.Bytes(make([]byte, size))
	for name, do := range map[string]func(context.Context, *client.KV) error{
		"put": func(ctx context.Context, kv *client.KV) error { _, err := kv.Put(ctx, "a", value); return err },
		"get": func(ctx context.Context, kv *client.KV) error { _, err := kv.Get(ctx, "a"); return err },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster := newFakeCluster(t)
				node := cluster.node(func(_ context.Context, c call) (any, error) {
					if _, ok := c.Input.(*conclavev1.PutRequest); ok {
						return put(1), nil
					}
					return &conclavev1.GetResponse{Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: make([]byte, size)}}, Version: &conclavev1.Version{Version: 1}}, nil
				})
				slow, passed := cluster.slowLink(node, rate)
				if err := do(t.Context(), cluster.client(client.Config{}, slow).KV("")); err != nil {
					t.Error(err)
				}
				if n := passed.Load(); n > size*3/2 {
					t.Errorf("%d bytes passed for a value of %d", n, size)
				}
			})
		})
	}
}

// A node that brings back many secrets says nothing for long, and was taken for one that is frozen.
func TestLongRestoreIsNoSilence(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFakeCluster(t)
		out, err := f.client(client.Config{}, f.node(nil)).Sys().RestoreSnapshot(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if r, err := out.CloseAndRecv(); err != nil || r.Records != 1 {
			t.Errorf("the restore is answered with %v, %v", r, err)
		}
	})
}
