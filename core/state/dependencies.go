package state

import (
	"hash/maphash"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/engine"
)

// A topic is the hash of something that can change: a record, a directory of records, or the marks
// of a namespace. A collision only wakes a Waiter needlessly.
type topic uint64

var topicSeed = maphash.MakeSeed()

func topicOf(whole string) topic { return topic(maphash.String(topicSeed, whole)) }

func marksTopic(namespace string) topic { return ^topicOf(namespace) }

// everything is the topic that all waiters have.
const everything topic = 0

// Dependencies collects what a decision has read through a tracked view, including missing records,
// and when the first of them expires. Caches need no care, because they validate their entries
// through the view. It belongs to one goroutine.
type Dependencies struct {
	topics []topic
	// since is the oldest state that was read.
	since      engine.Revision
	now, until time.Time
}

// maxDecisionAge bounds the harm of a dependency that no view has seen.
const maxDecisionAge = 5 * time.Minute

// Track returns a view that adds its reads to d, as do the views of other namespaces made from it.
func (d *Dependencies) Track(v *View, now time.Time) *View {
	if d.now = now; d.topics == nil {
		d.topics, d.since, d.until = append(make([]topic, 0, 64), everything), v.Revision(), now.Add(maxDecisionAge)
	}
	tracked := *v
	tracked.dependencies = d
	return &tracked
}

// Within limits how long the decision is valid.
func (d *Dependencies) Within(limit time.Duration) {
	if until := d.now.Add(limit); until.Before(d.until) {
		d.until = until
	}
}

func (d *Dependencies) add(t topic) { d.topics = append(d.topics, t) }

// Tracked reports whether the view collects Dependencies.
func (v *View) Tracked() bool { return v.dependencies != nil }

// Untracked returns a view whose reads are not dependencies.
func (v *View) Untracked() *View {
	plain := *v
	plain.dependencies = nil
	return &plain
}

// DependOnTime notes that a decision can change at t. A time in the past is ignored.
func (v *View) DependOnTime(t time.Time) {
	if d := v.dependencies; d != nil && !t.Before(d.now) {
		d.Within(t.Sub(d.now))
	}
}

// DependOnPrefix notes that a decision depends on all records that begin with prefix.
func (v *View) DependOnPrefix(prefix string) {
	if v.Tracked() {
		v.dependencies.add(topicOf(v.home.prefix + prefix[:strings.LastIndexByte(prefix, '/')+1]))
	}
}

// item looks up a record. All of a view's lookups must use it.
func (v *View) item(whole string) (*item, bool) {
	it, ok := v.items.Get(whole)
	if v.Tracked() {
		if v.dependencies.add(topicOf(whole)); ok {
			v.DependOnTime(time.Unix(expiresOf(v.orders, whole[len(it.home.prefix):], it), 0))
		}
	}
	return it, ok
}

// appendTopics appends those of a record and of each directory above it.
func appendTopics(topics []topic, whole string) []topic {
	topics = append(topics, topicOf(""), topicOf(whole))
	for i := range len(whole) {
		if whole[i] == '/' {
			topics = append(topics, topicOf(whole[:i+1]))
		}
	}
	return topics
}

// affectsAccess reports whether a record of the open area may affect decisions. Code reads that
// area without a view, so only records that change routinely and grant nothing are exempt.
func affectsAccess(open string) bool {
	return open != openClock && open != OpenShred && open != OpenCheckpoint && open != "term"
}
