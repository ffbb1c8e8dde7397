package cluster_test

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// history is what the clients saw. No value is written twice.
type history struct {
	now atomic.Int64 // orders calls and returns

	mu sync.Mutex
	tally
	keys [chaosKeys]struct {
		operations []porcupine.Operation
		// acknowledged are in the order of time, each with the highest revision so far.
		acknowledged []acknowledgement
		stale        []staleRead
	}
}

type tally struct{ reads, atReplicas, writes, unknown, stale, behind int }

func (t tally) String() string {
	return fmt.Sprintf("%d operations: %d reads (%d at replicas), %d writes; besides %d writes of unknown outcome and %d stale reads (%d lacked a write)",
		t.reads+t.writes, t.reads, t.atReplicas, t.writes, t.unknown, t.stale, t.behind)
}

func (t *tally) add(o tally) {
	*t = tally{t.reads + o.reads, t.atReplicas + o.atReplicas, t.writes + o.writes, t.unknown + o.unknown, t.stale + o.stale, t.behind + o.behind}
}

type acknowledgement struct {
	at       time.Time
	revision uint64
}

type staleRead struct {
	at       time.Time
	age      time.Duration
	revision uint64
	value    string
}

// written is the input of a write. A read has none, and the value as its output.
type written string

// open is the return of a write that may still take effect.
const open = math.MaxInt64

func (h *history) read(ctx context.Context, n *cluster.Node, key int, replica bool) {
	began := h.now.Add(1)
	s, _, err := n.View(ctx)
	if err != nil {
		return
	}
	r, _ := s.Get(chaosName(key))
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.reads++; replica {
		h.atReplicas++
	}
	k := &h.keys[key]
	k.operations = append(k.operations, porcupine.Operation{Output: written(r.Value), Call: began, Return: h.now.Add(1)})
}

func (h *history) write(ctx context.Context, n *cluster.Node, key int, value string) {
	began := h.now.Add(1)
	v, err := n.Propose(ctx, fsm.Txn{Changes: []fsm.Change{{Name: chaosName(key), Value: []byte(value)}}})
	if err != nil && !fault.Is(err, fault.Unknown) {
		return // it had no effect, they say
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	k, ended := &h.keys[key], h.now.Add(1)
	if err != nil {
		h.unknown++
		ended = open
	} else {
		h.writes++
		k.acknowledged = append(k.acknowledged, acknowledgement{time.Now(), max(v.Revision, revisionBefore(k.acknowledged, time.Now().Add(1)))})
	}
	k.operations = append(k.operations, porcupine.Operation{Input: written(value), Call: began, Return: ended})
}

func (h *history) readStale(n *cluster.Node, key int) {
	at := time.Now()
	s, _, age, err := n.StaleView()
	if err != nil {
		return
	}
	r, _ := s.Get(chaosName(key))
	h.mu.Lock()
	defer h.mu.Unlock()
	h.stale++
	h.keys[key].stale = append(h.keys[key].stale, staleRead{at, age, r.Revision, string(r.Value)})
}

func revisionBefore(all []acknowledgement, t time.Time) uint64 {
	if i := sort.Search(len(all), func(i int) bool { return !all[i].at.Before(t) }); i > 0 {
		return all[i-1].revision
	}
	return 0
}

// check fails on a history that breaks G1, and on one that could not.
func (h *history) check(t *testing.T) {
	for key, k := range h.keys {
		switch porcupine.CheckOperationsTimeout(register, closed(k.operations), 5*time.Minute) {
		case porcupine.Illegal:
			t.Errorf("key %d: the reads cannot be explained", key)
		case porcupine.Unknown:
			t.Errorf("key %d: the check did not end", key)
		}
		proposed := map[any]bool{written(""): true}
		for _, o := range k.operations {
			proposed[o.Input] = true
		}
		for _, r := range k.stale {
			if r.revision < revisionBefore(k.acknowledged, r.at) {
				h.behind++
			}
			if due := revisionBefore(k.acknowledged, r.at.Add(-r.age)); r.revision < due {
				t.Errorf("key %d: a stale read is older than its age of %v: it has revision %d and not %d", key, r.age, r.revision, due)
				break
			}
			if !proposed[written(r.value)] {
				t.Errorf("key %d: a stale read has the value of a write that was refused", key)
				break
			}
		}
	}
}

func (t tally) tooFew() bool { return t.atReplicas < 20 || t.writes < 50 || t.behind == 0 }

// closed gives the writes of unknown outcome an end, without which the search takes exponential
// time. One that nobody has read can be last of all, so it is left out. Another took effect before
// the first read of it returned.
func closed(operations []porcupine.Operation) []porcupine.Operation {
	seen := map[any]int64{}
	for _, o := range slices.Backward(operations) { // they are in the order of their returns
		if o.Input == nil {
			seen[o.Output] = o.Return
		}
	}
	var all []porcupine.Operation
	for _, o := range operations {
		if o.Return == open {
			if seen[o.Input] == 0 {
				continue
			}
			o.Return = max(seen[o.Input], o.Call)
		}
		all = append(all, o)
	}
	return all
}

// register is the truth: a read returns what was written last.
var register = porcupine.Model{
	Init: func() any { return written("") },
	Step: func(state, in, out any) (bool, any) {
		if in != nil {
			return true, in
		}
		return state == out, state
	},
}
