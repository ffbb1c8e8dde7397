// Package state opens the replicated state on an unsealed node.
//
// The state machine holds ciphertext under sealed names. A Deriver follows it, change by change,
// and keeps a View: the true paths in order, with what the index may know of each record. Views and
// state are published together, so a read at a revision sees the paths of that revision. Secret
// values are opened when they are read and never kept.
//
// Each namespace has keys of its own. A View shows one namespace, with paths relative to it; what
// is beside it cannot be named.
package state

import (
	"iter"
	"sort"
	"strings"
	"sync/atomic"

	"github.com/tidwall/btree"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// View is one namespace in one state of the cluster, as an unsealed node sees it. It never changes.
type View struct {
	state *fsm.State
	derived
	home   *home
	orders []setBack // nil unless an operator has set the time back
	trace  func(path string, r *engine.Record)
}

// derived is what the state machine carries for us beside each state.
type derived struct {
	// items are the records of all namespaces, by the prefix of the namespace and their path in it.
	items itemTree
	homes map[string]*home // by id; the root namespace is ""
	// opening are namespaces that are not shown yet, see Deriver.
	opening  map[string]*home
	complete bool
	marks    marksView
	groups   groupLog
	// spellings finds aliases whose names are not in the form that is compared. The key is the
	// whole path with that form, a zero byte and the whole path; the value is the path.
	spellings sortedMap[string]
	held      sortedMap[int64]
	expiry    expiryView
	lost      *lost
	observer  *observer
	// terms counts the records by the key term that they are sealed under, from 1 on.
	terms []int
	// dependencies is nil unless the view is tracked.
	dependencies *Dependencies
}

// marked are prefixes whose last change each view knows, so that what was worked out from all
// records below them can be kept.
var marked = [...]string{Policies: "core/policies/", Groups: "core/groups/", Mounts: "core/mounts", Ended: "core/ended/"}

// What is marked, as places in Marks.
const (
	Policies = iota
	Groups
	Mounts
	Ended
	// Spellings changes when an alias is made or removed that has others in another spelling.
	Spellings
	// Issuers changes with the records that engine.Siblings names, in any mount.
	Issuers
)

// Marks are the revisions of the last change below each marked prefix of a namespace. What led to a
// snapshot, or to the state at unsealing, counts as a change at its revision.
type Marks [Issuers + 1]uint64

type item struct {
	name     fsm.Name
	revision uint64
	position uint64
	sealed   []byte
	home     *home
	index    *engine.Index // may be shared, see opener.share
}

// From returns the view of the root namespace that belongs to a state, or false when the node was
// sealed at that time.
func From(s *fsm.State) (*View, bool) {
	d, ok := s.Derived().(*derived)
	if !ok {
		return nil, false
	}
	return &View{state: s, derived: *d, home: d.homes[""], orders: ordersOf(s)}, true
}

// In returns the view of another namespace, or false when it does not exist or its keys are gone.
func (v *View) In(id string) (*View, bool) {
	h := v.homes[id]
	return &View{state: v.state, derived: v.derived, home: h, orders: v.orders}, h != nil
}

// Above returns the view of the namespace that this one lies in, or false for the root.
func (v *View) Above() (*View, bool) {
	if v.home.above == nil {
		return nil, false
	}
	return v.In(v.home.above.id)
}

// Inside reports whether the view is of the namespace with an id, or of one in it.
func (v *View) Inside(id string) bool { return v.Encloses(id, v.home.id) }

// Encloses reports whether an open namespace is another one, or lies in it.
func (v *View) Encloses(outer, inner string) bool {
	for h := v.homes[inner]; h != nil; h = h.above {
		if h.id == outer {
			return true
		}
	}
	return false
}

// Opening reports whether a namespace has its keys again, but not all of its records yet. In does
// not find it until then.
func (v *View) Opening(id string) bool { return v.opening[id] != nil }

// Complete reports whether all records of open namespaces have been taken in, and those of closed
// ones let go.
func (v *View) Complete() bool { return v.complete }

// Namespace is the id of the namespace that the view shows, "" for the root.
func (v *View) Namespace() string { return v.home.id }

// Namespaces yields the views of all namespaces.
func (v *View) Namespaces() iter.Seq[*View] {
	return func(yield func(*View) bool) {
		for id := range v.homes {
			if in, ok := v.In(id); ok && !yield(in) {
				return
			}
		}
	}
}

// Revision names the state.
func (v *View) Revision() engine.Revision {
	return engine.Revision{Epoch: v.state.Epoch(), Index: v.state.Index()}
}

// Term grows with each leader, when a state is restored, and from a primary to its successor. It is
// a position.
func (v *View) Term() uint64 { return v.PositionAt(v.state.SameTerm().Revision) }

// Open returns a record of the open area.
func (v *View) Open(path string) ([]byte, bool) {
	r, ok := v.state.Get(fsm.Open(path))
	return r.Value, ok
}

// ScanOpen yields the records of the open area whose path begins with prefix.
func (v *View) ScanOpen(prefix string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		skip := len(fsm.Open(""))
		for name, r := range v.state.Scan(fsm.Open(prefix)) {
			if !yield(string(name)[skip:], r.Value) {
				return
			}
		}
	}
}

type observer = atomic.Pointer[func(*engine.Record)]

// Observe passes every record that Get decrypts to f, in all views until the node is sealed. Tests
// use it to find the routes and jobs that open secret values.
func (v *View) Observe(f func(*engine.Record)) { v.observer.Store(&f) }

// Traced returns a view that passes each result of Get to f. The record is nil if it is missing or
// damaged.
func (v *View) Traced(f func(path string, r *engine.Record)) *View {
	traced := *v
	traced.trace = f
	return &traced
}

// Get opens a record.
func (v *View) Get(path string) (*engine.Record, uint64, error) {
	r, revision, err := v.get(path)
	if v.trace != nil {
		v.trace(path, r)
	}
	return r, revision, err
}

func (v *View) get(path string) (*engine.Record, uint64, error) {
	it, ok := v.item(v.home.prefix + path)
	if !ok {
		return nil, 0, nil
	}
	r, err := it.open(path)
	if err == nil {
		r.Index.Expires = v.indexOf(path, it).Expires
		if observe := v.observer.Load(); observe != nil {
			(*observe)(r)
		}
	}
	return r, it.revision, err
}

// RevisionOf returns the revision of a record's last change, 0 when there is none.
func (v *View) RevisionOf(path string) uint64 {
	if it, ok := v.item(v.home.prefix + path); ok {
		return it.revision
	}
	return 0
}

// Index returns what is known of a record without opening it, nil when there is none. It must not
// be altered.
func (v *View) Index(path string) *engine.Index {
	if it, ok := v.item(v.home.prefix + path); ok {
		return v.indexOf(path, it)
	}
	return nil
}

// Count returns how many records begin with a prefix that ends with a slash. It takes hardly longer
// for a million than for a few.
func (v *View) Count(prefix string) int {
	v.DependOnPrefix(prefix)
	rank := func(path string) int {
		return sort.Search(v.items.Len(), func(i int) bool {
			at, _, _ := v.items.GetAt(i)
			return at >= path
		})
	}
	prefix = v.home.prefix + prefix
	return rank(strings.TrimSuffix(prefix, "/")+"0") - rank(prefix) // "0" follows "/"
}

// Marks tell when something below the marked prefixes has changed last in the namespace.
func (v *View) Marks() Marks { return v.marksOf(v.home.id) }

// RootMarks are those of the root namespace.
func (v *View) RootMarks() Marks { return v.marksOf("") }

// revocations has marks like a namespace, so that a revocation disturbs only what depends on
// View.Revocations. No namespace has this ID.
const revocations = "/revocations"

// Revocations changes whenever a certificate of a mount in any namespace may have been revoked. It
// is never 0.
func (v *View) Revocations() uint64 { return max(v.marksOf(revocations)[Issuers], 1) }

func (v *View) marksOf(namespace string) Marks {
	if v.Tracked() {
		v.dependencies.add(marksTopic(namespace))
	}
	return v.marks.of(namespace)
}

// marks are those of the namespaces in which something marked has changed since a revision. In the
// others they are that revision: a record that was deleted before it has left no trace.
type marks struct {
	since   uint64
	changed *btree.Map[string, Marks]
}

func newMarks(since uint64) marks { return marks{since, new(btree.Map[string, Marks])} }

func (m marks) copy() marks { return marks{m.since, m.changed.Copy()} }

func (m marks) of(namespace string) Marks {
	found, ok := m.changed.Get(namespace)
	if !ok {
		for i := range found {
			found[i] = m.since
		}
	}
	return found
}

func (m marks) set(namespace string, kind int, revision uint64) {
	now := m.of(namespace)
	now[kind] = max(now[kind], revision)
	m.changed.Set(namespace, now)
}

func (it *item) open(path string) (*engine.Record, error) {
	plain, err := it.home.open(it.name, it.sealed)
	if err != nil {
		return nil, err
	}
	stated, r, err := decode(plain)
	if err == nil && stated != path {
		err = errRecord
	}
	if err != nil {
		return nil, err
	}
	return &r, nil
}

// Scan yields the paths that begin with prefix and come after the given one, in order.
func (v *View) Scan(prefix, after string) iter.Seq2[string, *engine.Index] {
	v.DependOnPrefix(prefix)
	skip := len(v.home.prefix)
	prefix = v.home.prefix + prefix
	if after != "" {
		after = v.home.prefix + after
	}
	return func(yield func(string, *engine.Index) bool) {
		v.items.Ascend(max(prefix, after), func(path string, it *item) bool {
			if path <= after && after != "" {
				return true
			}
			return strings.HasPrefix(path, prefix) && it.home.id == v.home.id && yield(path[skip:], v.indexOf(path[skip:], it))
		})
	}
}
