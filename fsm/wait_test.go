package fsm

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := New(Options{})
		var group sync.WaitGroup
		for i := range 300 {
			index := uint64(i%30 + 1)
			group.Go(func() {
				if s, err := f.Wait(t.Context(), index); err != nil || s.Index() < index {
					t.Errorf("waiting for %d: %v", index, err)
				}
			})
		}
		synctest.Wait()
		for index := uint64(3); index <= 30; index += 3 {
			f.ApplyBatch([]*raft.Log{command(t, index-1), command(t, index)})
			synctest.Wait()
			if got, want := len(f.waiting.groups), 30-int(index); got != want {
				t.Errorf("at %d there are waiters for %d indexes, want %d", index, got, want)
			}
		}
		group.Wait()
	})
}

// TestWaitCountsConfigurations: the leader's commit index may be that of a configuration.
func TestWaitCountsConfigurations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		f := New(Options{})
		f.ApplyBatch([]*raft.Log{command(t, 1), {Index: 2, Type: raft.LogConfiguration}})
		if _, err := f.Wait(ctx, 2); err != nil {
			t.Error(err)
		}
		f.StoreConfiguration(3, raft.Configuration{})
		if _, err := f.Wait(ctx, 3); err != nil {
			t.Error(err)
		}
	})
}

func TestWaitEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := New(Options{})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := f.Wait(ctx, 1); !fault.Is(err, fault.Unavailable) {
			t.Errorf("after the deadline: %v", err)
		}
		ctx, cancel = context.WithCancel(t.Context())
		cancel()
		if _, err := f.Wait(ctx, 1); !fault.Is(err, fault.Canceled) {
			t.Errorf("after the caller gave up: %v", err)
		}
		if len(f.waiting.groups) != 0 {
			t.Error("somebody is still waiting")
		}
	})
}
