//go:build accept && linux

package sites

import (
	"fmt"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// writers are a client of the SDK in each site, which writes new secrets.
type writers struct {
	*bed
	in map[*wan.Site]*load.Writes
}

func newWriters(b *bed) *writers {
	w := &writers{b, map[*wan.Site]*load.Writes{}}
	for _, s := range b.Sites {
		w.in[s] = load.NewWrites(b.clientIn(s).KV(""))
	}
	return w
}

// gap lets the clients outside of a site write while a fault happens, and returns the longest time
// that one of them has waited between two acknowledgements. No write may fail.
func (w *writers) gap(outside *wan.Site, fault func()) (gap time.Duration) {
	w.t.Helper()
	var loads []*load.Load
	for _, s := range w.Network.Others(outside) {
		l := load.Start(1, w.in[s].Do)
		defer l.Stop()
		loads = append(loads, l)
	}
	w.awaitWrites(loads)
	began := time.Now()
	fault()
	w.awaitWrites(loads)
	for _, l := range loads {
		gap = max(gap, l.LongestGap(began))
		for _, err := range l.Failures() {
			w.t.Errorf("a write has failed: %v", err)
		}
	}
	return gap
}

// awaitWrites waits for three more writes of each client: the first may have been committed before
// the call, and the second may tell the client where the leader is.
func (w *writers) awaitWrites(loads []*load.Load) {
	w.t.Helper()
	var goals []int
	for _, l := range loads {
		goals = append(goals, l.Done()+3)
	}
	testwait.Within(w.t, 2*time.Minute, func() error {
		for i, l := range loads {
			if l.Done() < goals[i] {
				return fmt.Errorf("writes do not succeed: %v", l.Failures())
			}
		}
		return nil
	})
}

// mustKeep fails the test unless each node has all acknowledged writes, and counts them.
func (w *writers) mustKeep() (acknowledged int) {
	w.t.Helper()
	for _, n := range w.Nodes {
		k := w.Client(n)
		acknowledged = 0
		for _, writes := range w.in {
			lost, err := writes.Lost(w.t.Context(), k.KV(""))
			if err != nil || len(lost) > 0 {
				w.t.Fatalf("%s lacks the acknowledged writes %v: %v", n.ID, lost, err)
			}
			acknowledged += writes.Acknowledged()
		}
		_ = k.Close()
	}
	return acknowledged
}
