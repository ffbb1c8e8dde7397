package state

import (
	"context"
	"slices"
	"sort"
	"sync"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Event is a change of a record.
type Event struct {
	Revision uint64
	// Namespace is the id of the namespace that Path is in.
	Namespace string
	Path      string
	// Version is the newest version, and Gone says that it is deleted or destroyed.
	Version uint32
	Gone    bool
	// Purged says that the record is no more.
	Purged bool
}

// The records about a credential are below these prefixes, by the path of its own record.
const (
	RotationsPrefix   = "core/rotations/"
	CompromisedPrefix = "core/compromised/"
)

// window is how many events a node holds for watchers that resume.
const window = 1 << 14

// Feed holds the latest changes for watchers. The zero value is ready.
type Feed struct {
	mu     sync.Mutex
	epoch  uint64
	floor  uint64 // changes after this revision are all here
	head   uint64 // the newest revision known
	events []Event
	wake   chan struct{} // closed at the next change, nil when nobody waits
}

// reset starts anew from a state whose history is not known.
func (f *Feed) reset(epoch, revision uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.epoch, f.floor, f.head, f.events = epoch, revision, revision, nil
	f.signal()
}

// Forget drops all events. Who watches goes on from the last of them.
func (f *Feed) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.events); n > 0 {
		f.floor, f.events = f.events[n-1].Revision, nil
	}
}

func (f *Feed) add(head uint64, events []Event) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.head = head
	if len(events) == 0 {
		return
	}
	if f.events = append(f.events, events...); len(f.events) > 2*window {
		cut := len(f.events) - window
		f.floor = f.events[cut-1].Revision
		f.events = append(make([]Event, 0, 2*window+len(events)), f.events[cut:]...)
	}
	f.signal()
}

func (f *Feed) signal() {
	if f.wake != nil {
		close(f.wake)
		f.wake = nil
	}
}

// Holds refuses a revision after which not all changes are there any more.
func (f *Feed) Holds(after engine.Revision) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.holds(after)
}

func (f *Feed) holds(after engine.Revision) error {
	if after.Epoch != f.epoch || after.Index < f.floor {
		return fault.New(fault.OutOfRange, "the changes after this revision are no longer available; list again and watch from the revision of the listing")
	}
	return nil
}

// Between returns the changes after one revision and up to another, without waiting. It reports
// false if they are no longer held.
func (f *Feed) Between(after, until engine.Revision) ([]Event, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.holds(after) != nil || until.Epoch != after.Epoch || until.Index < after.Index {
		return nil, false
	}
	return slices.Clone(f.events[f.firstAfter(after):f.firstAfter(until)]), true
}

func (f *Feed) firstAfter(r engine.Revision) int {
	return sort.Search(len(f.events), func(i int) bool { return f.events[i].Revision > r.Index })
}

// Next waits for changes after the revision and returns all of them that match, with the revision
// up to which they are complete. It returns without events when ctx ends. A revision that is no
// longer held is fault.OutOfRange.
func (f *Feed) Next(ctx context.Context, after engine.Revision, match func(e *Event) bool) ([]Event, engine.Revision, error) {
	for {
		f.mu.Lock()
		if err := f.holds(after); err != nil {
			f.mu.Unlock()
			return nil, after, err
		}
		from := f.firstAfter(after)
		var found []Event
		for i := range f.events[from:] {
			if e := &f.events[from+i]; match(e) {
				found = append(found, *e)
			}
		}
		after.Index = max(after.Index, f.head)
		if len(found) > 0 {
			f.mu.Unlock()
			return found, after, nil
		}
		if f.wake == nil {
			f.wake = make(chan struct{})
		}
		wake := f.wake
		f.mu.Unlock()
		select {
		case <-wake:
		case <-ctx.Done():
			return nil, after, nil
		}
	}
}
