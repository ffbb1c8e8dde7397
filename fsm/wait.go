package fsm

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// waiting holds those who wait for an index. A state wakes only those whose index it includes, so a
// node that is far behind does not wake every reader with every batch.
type waiting struct {
	mu sync.Mutex
	// groups ascend by index.
	groups []*group
}

// group is everybody who waits for one index: as a rule all the reads that shared a question to the
// quorum.
type group struct {
	index   uint64
	members int
	reached chan struct{}
}

func (w *waiting) find(index uint64) (int, bool) {
	return slices.BinarySearchFunc(w.groups, index, func(g *group, index uint64) int { return cmp.Compare(g.index, index) })
}

func (w *waiting) join(index uint64) *group {
	w.mu.Lock()
	defer w.mu.Unlock()
	i, found := w.find(index)
	if !found {
		w.groups = slices.Insert(w.groups, i, &group{index: index, reached: make(chan struct{})})
	}
	w.groups[i].members++
	return w.groups[i]
}

func (w *waiting) leave(g *group) {
	w.mu.Lock()
	defer w.mu.Unlock()
	g.members--
	if i, found := w.find(g.index); found && w.groups[i] == g && g.members == 0 {
		w.groups = slices.Delete(w.groups, i, i+1)
	}
}

func (w *waiting) wake(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	n, found := w.find(index)
	if found {
		n++
	}
	for _, g := range w.groups[:n] {
		close(g.reached)
	}
	w.groups = slices.Delete(w.groups, 0, n)
}

// Wait returns the newest state as soon as it includes index.
func (f *FSM) Wait(ctx context.Context, index uint64) (*State, error) {
	for {
		if s := f.State(); s.index >= index {
			return s, nil
		}
		g := f.waiting.join(index)
		// The state may have been published, and its waiters woken, before the group was there.
		if s := f.State(); s.index >= index {
			f.waiting.leave(g)
			return s, nil
		}
		select {
		case <-g.reached:
		case <-ctx.Done():
			f.waiting.leave(g)
			return nil, behind(ctx.Err(), index, f.State().index)
		}
	}
}

func behind(err error, wanted, have uint64) error {
	if errors.Is(err, context.Canceled) {
		return fault.From(err)
	}
	return fault.Wrap(err, fault.Unavailable,
		"this node has applied the log up to %d, but the request needs %d; try again, or use another node", have, wanted)
}
