//go:build linux

package node

import (
	"context"
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/collector"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// limitMemory has Go collect before the process takes more than nine tenths of what its container
// may have, unless GOMEMLIMIT says otherwise. By itself Go lets a heap grow to twice what is in
// use, and the kernel then ends the process.
func limitMemory(container memlimit.Provider) error {
	_, err := memlimit.Set(memlimit.WithProvider(container), memlimit.WithRatio(0.9))
	return err
}

// garbage is how much a node gathers before it collects. Go waits for as much as is in use, which
// in a small cluster are a few MiB: under load it would go over them many times a second.
const garbage = 64 << 20

// A heap of largeHeap or more may grow by half and not to twice its size. All records are in
// memory, so that is what limits a node with a million of them.
const largeHeap = 512 << 20

// paceCollector keeps to that until ctx ends, unless the environment says otherwise. It looks at
// the heap after each collection, so that one that has grown meanwhile does not grow by the old
// measure.
func paceCollector(ctx context.Context) {
	if os.Getenv("GOGC") != "" {
		return
	}
	collected := make(chan struct{}, 1)
	notice(ctx, collected)
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	for percent := 100; ctx.Err() == nil; {
		metrics.Read(live)
		if next := collectAt(live[0].Value.Uint64()); next != percent {
			percent = next
			collector.SetPercent(percent)
		}
		select {
		case <-ctx.Done():
		case <-collected:
		}
	}
}

// notice tells of each collection: what nobody holds is gone after it.
func notice(ctx context.Context, collected chan<- struct{}) {
	runtime.AddCleanup(new([64]byte), func(struct{}) {
		select {
		case collected <- struct{}{}:
		default:
		}
		if ctx.Err() == nil {
			notice(ctx, collected)
		}
	}, struct{}{})
}

// collectAt returns by how many percent a heap may grow, in steps, because each change stops the
// process for a moment.
func collectAt(live uint64) int {
	if live >= largeHeap {
		return 50
	}
	percent := 100
	for percent < 1600 && live*uint64(percent)*2 <= garbage*100 {
		percent *= 2
	}
	return percent
}

// returnMemory releases what a burst of work has left behind, once the node is quiet. Go itself
// keeps all the memory that the heap may grow to.
func returnMemory(ctx context.Context) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
	}
	for before := uint64(0); sleep.About(ctx, quietWindow); before = samples[0].Value.Uint64() {
		metrics.Read(samples)
		allocated, live := samples[0].Value.Uint64()-before, samples[1].Value.Uint64()
		if worthReturning(allocated, live, samples[2].Value.Uint64()+samples[3].Value.Uint64()) {
			debug.FreeOSMemory()
		}
	}
}

const quietWindow = 5 * time.Second

// worthReturning reports whether a node allocated little in the last window, and holds enough spare
// memory to justify a full collection.
func worthReturning(allocated, live, held uint64) bool {
	return allocated < garbage/16 && held > live+max(live/8, garbage/8)
}
