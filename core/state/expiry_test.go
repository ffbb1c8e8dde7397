package state

import (
	"fmt"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

func lease(holder string, expires int64) *engine.Record {
	return &engine.Record{Index: engine.Index{Owner: holder, Expires: expires}, Value: make([]byte, 250)}
}

func (v *View) overdue(now int64) (found []string) {
	for at := range v.Overdue(time.Unix(now, 0)) {
		in, _ := v.In(at.Namespace)
		for path := range in.Expired(at.Path, time.Unix(now, 0)) {
			found = append(found, at.Namespace+":"+path)
		}
	}
	return found
}

func TestWhatExpiresIsInOrder(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 2)
	root := r.nodes[0].view("")
	r.commit(func(tx *Tx) { tx.Put(KeysPrefix+large, &engine.Record{Value: make([]byte, 32)}) })
	r.commit(func(tx *Tx) {
		tx.Put("core/leases/b/x", lease("", 1030))
		tx.Put("core/leases/b/y", lease("", 1010))
		tx.Put("core/leases/a/z", lease("", 1020))
		tx.Put("core/tokens/t", lease("", 1005))
		tx.Put("kv/app", lease("", 1005)) // what users say of their secrets ends nothing
		tx.In(r.nodes[0].view(large)).Put("core/leases/c/w", lease("", 1015))
	})
	check := func(when string, now int64, want ...string) {
		t.Helper()
		later := &replicas{TB: t, ring: r.ring}
		later.unseal(r.nodes[1]) // works out all anew
		for i, n := range r.nodes {
			if got := n.view("").overdue(now); !slices.Equal(got, want) {
				t.Errorf("%s, node %d: at %d has expired %q, want %q", when, i, now, got, want)
			}
		}
	}
	check("new", 1004)
	check("new", 1020, ":core/tokens/t", ":core/leases/a/z", ":core/leases/b/y", large+":core/leases/c/w")
	r.commit(func(tx *Tx) {
		tx.Put("core/leases/b/y", lease("", 1040))
		tx.Delete("core/tokens/t")
	})
	check("one renewed, one removed", 1030, ":core/leases/a/z", ":core/leases/b/x", large+":core/leases/c/w")
	r.commit(func(tx *Tx) { tx.SetBack(15 * time.Second) })
	check("the time set back", 1015, ":core/leases/a/z", ":core/leases/b/x", large+":core/leases/c/w")
	r.commit(func(tx *Tx) { tx.Put("core/leases/b/x", lease("", 1016)) })
	check("written after that", 1015, ":core/leases/a/z", large+":core/leases/c/w")
	if len(root.overdue(1100)) != 0 {
		t.Error("a view has changed")
	}
}

func TestHoldersEndWithTheirRecords(t *testing.T) {
	t.Parallel()
	r := newReplicas(t, 1)
	holder := r.nodes[0].view("").Holder("core/tokens/t", HolderSelf)
	r.commit(func(tx *Tx) {
		tx.Put("core/leases/a/1", lease(holder, 10))
		tx.Put("core/tokens/t", new(engine.Record))
		tx.Put("core/leases/a/2", lease(holder, 10))
	})
	check := func(when string, want ...string) {
		t.Helper()
		if got := slices.Collect(r.nodes[0].view("").Ended("")); !slices.Equal(got, want) {
			t.Errorf("%s: ended are %q, want %q", when, got, want)
		}
	}
	check("all there")
	r.commit(func(tx *Tx) { tx.Put("core/tokens/t", &engine.Record{Index: engine.Index{Gone: true}}) })
	check("the token has let go", holder)
	r.commit(func(tx *Tx) { tx.Put("core/tokens/t", new(engine.Record)) })
	check("there again")
	r.commit(func(tx *Tx) { tx.Delete("core/tokens/t") })
	check("removed", holder)
	r.commit(func(tx *Tx) { tx.Delete("core/leases/a/1") })
	check("one lease left", holder)
	r.commit(func(tx *Tx) { tx.Delete("core/leases/a/2") })
	check("no lease left")
}

// What an unsealed node has in memory of a lease, and how long it takes to find what is due among
// many.
func BenchmarkLeases(b *testing.B) {
	const n, each = 200_000, 1000
	r := newReplicas(b, 1)
	heap := func() uint64 {
		runtime.GC()
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return m.HeapAlloc
	}
	before := heap()
	for i := range n / each {
		r.commit(func(tx *Tx) {
			for j := range each {
				holder := tx.View.Holder(fmt.Sprintf("core/tokens/%064d", i*each+j), HolderSelf)
				tx.Put(fmt.Sprintf("core/leases/0123456789abcdef01234567/creds/readonly/%024d", i*each+j), lease(holder, int64(i+1)))
			}
		})
		r.log = nil
	}
	bytes := float64(heap()-before) / n
	v := r.nodes[0].view("")
	for b.Loop() {
		if len(v.overdue(1)) != each {
			b.Fatal("not all are found")
		}
	}
	b.ReportMetric(bytes, "bytes/lease")
}
