package snapshot

import (
	"runtime"
	"runtime/metrics"
)

// Reading a snapshot keeps almost nothing, but allocates several times its size. Go would let the
// heap double before it collects that. The limit grows with a large heap, where each collection is
// expensive.
const (
	garbageLimit = 24 << 20
	garbageShare = 12
	garbageEvery = 1 << 20
)

// collector bounds the garbage of a pass over a snapshot. Its zero value is ready.
type collector struct{ unchecked int }

// read notes that the pass has read so many bytes.
func (c *collector) read(bytes int) {
	if c.unchecked += bytes; c.unchecked < garbageEvery {
		return
	}
	c.unchecked = 0
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(heap)
	if live := heap[0].Value.Uint64(); heap[1].Value.Uint64() > live+max(garbageLimit, live/garbageShare) {
		runtime.GC()
	}
}
