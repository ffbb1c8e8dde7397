package state

import (
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// Waiter is woken when the Dependencies of its last decision change or expire.
type Waiter struct {
	feed *Feed
	wake chan error

	// The feed's mutex guards the rest.
	topics []topic
	until  time.Time
	asleep bool
	// changed is the last revision at which one of the topics may have changed.
	changed uint64
	// unchanged is what Unchanged returns once the waiter was woken.
	unchanged engine.Revision
}

// lastChange is a slot in the table that tells what has changed while a decision was being made. It
// errs toward a change, and often so under load, so a waiter needs it only for its new topics.
type lastChange struct {
	topic    topic
	revision uint64
	// others is the last change of any other topic with this slot.
	others uint64
}

const changeSlots = 4096

// NewWaiter returns a waiter, which the caller must close.
func (f *Feed) NewWaiter() *Waiter { return &Waiter{feed: f, wake: make(chan error, 1)} }

// Woken receives once after each Sleep. The error is that of Feed.Interrupt.
func (w *Waiter) Woken() <-chan error { return w.wake }

// Sleep replaces the waiter's dependencies, and drops a wake-up that was not received. It wakes the
// waiter if a dependency has already changed.
func (w *Waiter) Sleep(d *Dependencies) {
	slices.Sort(d.topics)
	f, topics := w.feed, slices.Compact(d.topics)
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(topics, w.topics) {
		w.index(slices.Clone(topics))
	}
	select {
	case <-w.wake:
	default:
	}
	w.asleep, w.until = true, d.until
	if d.since.Epoch != f.epoch || w.changed > d.since.Index {
		w.signal(nil)
		w.unchanged = d.since
	}
}

// Unchanged returns a revision up to which no record among the dependencies has changed.
func (w *Waiter) Unchanged() engine.Revision {
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	if w.asleep {
		return engine.Revision{Epoch: w.feed.epoch, Index: w.feed.head}
	}
	return w.unchanged
}

// Changed returns the last revision at which a dependency may have changed. A waiter is woken just
// before that state is published.
func (w *Waiter) Changed() uint64 {
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	return w.changed
}

// Close removes the waiter from the feed.
func (w *Waiter) Close() {
	w.feed.mu.Lock()
	defer w.feed.mu.Unlock()
	w.index(nil)
}

func (w *Waiter) index(topics []topic) {
	f := w.feed
	for _, t := range topics {
		if _, isKnown := slices.BinarySearch(w.topics, t); !isKnown {
			w.changed = max(w.changed, f.changedAt(t))
		}
	}
	for _, t := range w.topics {
		if delete(f.waiters[t], w); len(f.waiters[t]) == 0 {
			delete(f.waiters, t)
		}
	}
	if w.topics = topics; f.waiters == nil {
		f.waiters = map[topic]map[*Waiter]struct{}{}
	}
	for _, t := range topics {
		if f.waiters[t] == nil {
			f.waiters[t] = map[*Waiter]struct{}{}
		}
		f.waiters[t][w] = struct{}{}
	}
}

func (w *Waiter) signal(err error) {
	if w.asleep {
		w.asleep, w.unchanged = false, engine.Revision{Epoch: w.feed.epoch, Index: w.feed.head}
		w.wake <- err
	}
}

// IsCurrent reports whether a decision with these dependencies would still be the same.
func (f *Feed) IsCurrent(d *Dependencies, now time.Time) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	hasChanged := func(t topic) bool { return f.changedAt(t) > d.since.Index }
	return now.Before(d.until) && d.since.Epoch == f.epoch && !slices.ContainsFunc(d.topics, hasChanged)
}

func (f *Feed) changedAt(t topic) uint64 {
	c := &f.changes[t%changeSlots]
	if c.topic == t {
		return c.revision
	}
	return c.others
}

// noteChange returns the waiters of the topic.
func (f *Feed) noteChange(t topic, revision uint64) map[*Waiter]struct{} {
	c := &f.changes[t%changeSlots]
	if c.topic != t {
		c.topic, c.others = t, c.revision
	}
	c.revision = revision
	return f.waiters[t]
}

// Expire wakes the waiters whose decisions are no longer valid at the cluster's time.
func (f *Feed) Expire(now time.Time) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for w := range f.waiters[everything] {
		if !now.Before(w.until) {
			w.signal(nil)
		}
	}
}

// Interrupt wakes all waiters with an error.
func (f *Feed) Interrupt(err error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for w := range f.waiters[everything] {
		w.signal(err)
	}
}
