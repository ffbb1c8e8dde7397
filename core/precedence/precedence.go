// Package precedence orders the leader's writers after conflicts, so that none of them starves.
// Guards alone decide what commits. See docs/internals/design/requests.md#conflicts.
package precedence

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// urgentAfter is the number of lost conflicts after which new writers wait too.
	urgentAfter = 3
	// patience bounds the wait for one writer, which must not hold up a revocation indefinitely.
	patience = 10 * time.Second
)

// pauses also let the proposals commit that were sent before a writer became urgent.
var pauses = backoff.Pauses{First: 2 * time.Millisecond, Max: 250 * time.Millisecond}

// Queue has the writers that have lost a conflict, in the order of their first loss. The zero value
// is ready.
type Queue struct {
	mu     sync.Mutex // for changes
	places atomic.Pointer[[]*place]
}

type place struct {
	claim atomic.Pointer[claim]
	left  chan struct{}
}

// claim has the guards of a writer's last attempt.
type claim struct {
	guards map[fsm.Name]bool
	urgent bool
}

func (c *claim) isDisturbedBy(changes []fsm.Change) bool {
	return slices.ContainsFunc(changes, func(x fsm.Change) bool { return c.guards[x.Name] && !x.Resealed })
}

func (q *Queue) all() []*place {
	if all := q.places.Load(); all != nil {
		return *all
	}
	return nil
}

func (q *Queue) update(change func([]*place) []*place) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.places.Store(new(change(slices.Clone(q.all()))))
}

// Proposer commits transactions.
type Proposer interface {
	Propose(context.Context, fsm.Txn) (fsm.Verdict, error)
}

// Writer is the attempts to make one change. Its user must call Leave.
type Writer struct {
	queue   *Queue
	place   *place
	losses  int
	changes []fsm.Change
}

// Writer returns one that has made no attempt.
func (q *Queue) Writer() Writer { return Writer{queue: q} }

// Propose makes an attempt. After a lost conflict, call Wait before computing the next one.
func (w *Writer) Propose(ctx context.Context, to Proposer, txn fsm.Txn) (fsm.Verdict, error) {
	w.changes = txn.Changes
	if w.place == nil {
		if err := w.yield(ctx); err != nil {
			return fsm.Verdict{}, err
		}
	}
	verdict, err := to.Propose(ctx, txn)
	if err != nil || verdict.Committed() {
		w.Leave()
	} else {
		w.lose(txn.Guards)
	}
	return verdict, err
}

func (w *Writer) lose(guards []fsm.Guard) {
	w.losses++
	c := &claim{guards: make(map[fsm.Name]bool, len(guards)), urgent: w.losses >= urgentAfter}
	for _, g := range guards {
		c.guards[g.Name] = true
	}
	if w.place != nil {
		w.place.claim.Store(c)
		return
	}
	p := &place{left: make(chan struct{})}
	p.claim.Store(c)
	w.place = p
	w.queue.update(func(all []*place) []*place { return append(all, p) })
}

// Wait returns when it is the writer's turn.
func (w *Writer) Wait(ctx context.Context) error {
	if w.losses >= urgentAfter && !sleep.For(ctx, pauses.Jittered(w.losses-urgentAfter+1)) {
		return gaveUp(ctx)
	}
	return w.yield(ctx)
}

// yield waits for the writers whose guards the changes would break: in the queue for all that are
// ahead, and otherwise for the urgent ones. Nobody waits for a later place, so there is no cycle.
func (w *Writer) yield(ctx context.Context) error {
	for _, p := range w.queue.all() {
		if p == w.place {
			break
		}
		if c := p.claim.Load(); (c.urgent || w.place != nil) && c.isDisturbedBy(w.changes) {
			select {
			case <-p.left:
			case <-time.After(patience):
			case <-ctx.Done():
				return gaveUp(ctx)
			}
		}
	}
	return nil
}

func gaveUp(ctx context.Context) error {
	return fault.Wrap(ctx.Err(), fault.Unavailable, "too many concurrent changes to the records of this request; try again")
}

// Leave lets the other writers go on.
func (w *Writer) Leave() {
	if p := w.place; p != nil {
		w.place = nil
		w.queue.update(func(all []*place) []*place { return slices.DeleteFunc(all, func(x *place) bool { return x == p }) })
		close(p.left)
	}
}
