package state

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

const benchRecords = 100_000

func benchPath(i int) string {
	return fmt.Sprintf("0123456789abcdef01234567/s/team-%d/service-%d/secret-%d", i%100, i%1000, i)
}

func filled(b *testing.B) *replicas {
	r := newReplicas(b, 1)
	for i := 0; i < benchRecords; {
		r.commit(func(tx *Tx) {
			for range 1000 {
				tx.Put(benchPath(i), &engine.Record{Index: engine.Index{Version: 1}, Value: make([]byte, 290)})
				i++
			}
		})
		r.log = nil
	}
	return r
}

// What unsealing costs for each record, and what a record then takes in memory.
func BenchmarkDerive(b *testing.B) {
	r := filled(b)
	b.ReportAllocs()
	for b.Loop() {
		r.unseal(r.nodes[0])
	}
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/benchRecords, "ns/record")
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	b.ReportMetric(float64(m.HeapAlloc)/benchRecords, "bytes/record")
	runtime.KeepAlive(r)
}

// What a node does for an entry of several writes, each of which stores its answer.
func BenchmarkUpdate(b *testing.B) {
	r := filled(b)
	for _, writes := range []int{16, 512} {
		b.Run(fmt.Sprint(writes), func(b *testing.B) { benchmarkUpdate(b, r, writes) })
	}
}

func benchmarkUpdate(b *testing.B, r *replicas, writes int) {
	node, next := r.nodes[0], 0
	entries := make([][]byte, b.N)
	for i := range entries {
		tx := node.view("").Begin(false)
		for range writes {
			next = (next + 7919) % benchRecords
			tx.Put(benchPath(next), &engine.Record{Index: engine.Index{Version: 2}, Value: make([]byte, 290)})
			tx.Put("core/answers/0123456789abcdef0123456789abcdef/"+NewID(), &engine.Record{Index: engine.Index{Expires: int64(1 + i/100)}, Value: make([]byte, 200)})
		}
		var err error
		if entries[i], err = fsm.Encode([]fsm.Txn{tx.Txn()}); err != nil {
			b.Fatal(err)
		}
	}
	b.ReportAllocs()
	b.ResetTimer()
	for _, entry := range entries {
		r.index++
		node.Apply(&raft.Log{Index: r.index, Type: raft.LogCommand, Data: entry})
	}
}
