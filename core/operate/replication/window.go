package replication

import (
	"context"
	"slices"
	"sort"
	"sync"

	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// windowSize is how many changes a node of a paired cluster holds at least, in about 30 bytes each.
// A follower that is further behind gets a full copy.
const windowSize = 1 << 19

// openOrigin changes when the cluster takes over a keyring of another origin, by which all records
// have other names.
const openOrigin = "seal/origin"

var pairedName = fsm.Open(state.OpenPaired)

// window holds which sealed records have changed lately. Every unsealed node keeps one, so a
// follower goes on with whichever leads. The zero value is ready.
type window struct {
	mu sync.Mutex
	// floor is the index after which all changes are here.
	floor uint64
	// changes ascend by index. They are never altered, only appended to or replaced.
	changes []changed
	// active ends when the cluster becomes passive.
	active context.Context
	end    context.CancelFunc
}

// changed is a record that has changed at an index, or before.
type changed struct {
	index uint64
	name  fsm.Name
}

// since returns the changes after an index, or false if some of them are not held.
func (w *window) since(index uint64) ([]changed, bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	from := sort.Search(len(w.changes), func(i int) bool { return w.changes[i].index > index })
	return w.changes[from:], index >= w.floor
}

// reset begins anew at an index.
func (w *window) reset(index uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.floor, w.changes = index, nil
}

// add takes the changes that lead to an index.
func (w *window) add(index uint64, changes []fsm.Applied) {
	w.mu.Lock()
	defer w.mu.Unlock()
	first := len(w.changes)
	for _, c := range slices.Backward(changes) {
		if !c.Resealed { // which keeps its old revision, and counts as late as the next change
			index = c.Revision
		}
		if isSealed(c.Name) {
			w.changes = append(w.changes, changed{index, c.Name})
		}
	}
	slices.Reverse(w.changes[first:])
	if cut := len(w.changes) - windowSize; cut > windowSize/4 {
		w.floor, w.changes = w.changes[cut-1].index, slices.Clone(w.changes[cut:])
	}
}

// serving returns a context that ends when the cluster is passive, just before states show that.
func (w *window) serving() context.Context {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.active == nil {
		w.active, w.end = context.WithCancel(context.Background())
	}
	return w.active
}

func (w *window) setPassive(passive bool) {
	active := w.serving()
	w.mu.Lock()
	defer w.mu.Unlock()
	if passive {
		w.end()
	} else if active.Err() != nil {
		w.active = nil
	}
}

// Sealed names begin with this, and come after all open ones.
const sealedNames fsm.Name = "s"

func isSealed(name fsm.Name) bool {
	return len(name) == len(fsm.Sealed([32]byte{})) && name[0] == sealedNames[0]
}

// Watching returns a deriver that also keeps the window of changes.
func (s *Store) Watching(d fsm.Deriver) fsm.Deriver { return &watcher{d, &s.changes} }

type watcher struct {
	fsm.Deriver
	window *window
}

func (w *watcher) Derive(s *fsm.State) (any, error) {
	w.window.reset(s.Index())
	w.window.setPassive(isPassive(s))
	return w.Deriver.Derive(s)
}

func (w *watcher) Update(last any, s *fsm.State, changes []fsm.Applied) (any, error) {
	for _, c := range changes {
		switch c.Name {
		case fsm.Open(openOrigin):
			return w.Derive(s)
		case fsm.Open(state.OpenPassive):
			w.window.setPassive(c.Value != nil)
		}
	}
	if _, paired := s.Get(pairedName); paired {
		w.window.add(s.Index(), changes)
	} else {
		w.window.reset(s.Index())
	}
	return w.Deriver.Update(last, s, changes)
}
