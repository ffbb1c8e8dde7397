package state

import (
	"slices"
	"sort"
	"strings"
	"sync"
	"time"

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
	SchedulesPrefix   = "core/rotation-schedules/"
	CompromisedPrefix = "core/compromised/"
)

// CredentialOf returns the path of the credential that a record is about, or else the same path.
func CredentialOf(path string) string {
	for _, prefix := range [...]string{RotationsPrefix, SchedulesPrefix, CompromisedPrefix} {
		if record, ok := strings.CutPrefix(path, prefix); ok {
			return record
		}
	}
	return path
}

// window is how many events a node holds for watchers that resume.
const window = 1 << 14

// Feed holds the latest changes for watchers. The zero value is ready.
type Feed struct {
	mu     sync.Mutex
	epoch  uint64
	floor  uint64 // changes after this revision are all here
	head   uint64 // the newest revision known
	events []Event

	waiters map[topic]map[*Waiter]struct{}
	changes [changeSlots]lastChange
}

// reset starts anew from a state whose history is not known.
func (f *Feed) reset(epoch, revision uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.changes[:])
	for w := range f.noteChange(everything, revision) {
		w.changed = revision
		w.signal(nil)
	}
	f.epoch, f.floor, f.head, f.events = epoch, revision, revision, nil
}

// Forget drops all events. Who watches goes on from the last of them.
func (f *Feed) Forget() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if n := len(f.events); n > 0 {
		f.floor, f.events = f.events[n-1].Revision, nil
	}
}

// add wakes the waiters of changed records. A broad change, such as that of any policy, concerns
// most waiters, so they are left to the next Expire: a burst of such changes then wakes them once.
func (f *Feed) add(head uint64, b *batch) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, t := range b.records {
		for w := range f.noteChange(t, head) {
			w.changed = head
			w.signal(nil)
		}
	}
	for _, t := range b.broad {
		for w := range f.noteChange(t, head) {
			w.changed, w.until = head, time.Time{}
		}
	}
	f.head = head
	if f.events = append(f.events, b.events...); len(f.events) > 2*window {
		cut := len(f.events) - window
		f.floor = f.events[cut-1].Revision
		f.events = append(make([]Event, 0, 2*window+len(b.events)), f.events[cut:]...)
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

// Matching returns the selected changes after one revision and up to another. It fails like Holds.
func (f *Feed) Matching(after, until engine.Revision, match func(*Event) bool) (found []Event, err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.holds(after); err != nil {
		return nil, err
	}
	for i, end := f.firstAfter(after), f.firstAfter(until); i < end; i++ {
		if match(&f.events[i]) {
			found = append(found, f.events[i])
		}
	}
	return found, nil
}
