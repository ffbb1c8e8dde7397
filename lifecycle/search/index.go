package search

import (
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// row describes a credential. It never changes. Times are Unix seconds, and 0 means none.
type row struct {
	// text is what words are matched against, in lowercase. It starts with the path.
	path, text string
	signature  uint64
	// statuses has a bit for each of rotation.Statuses.
	statuses              uint32
	unreadable            bool
	changed, due, expires int64
	validUntil            int64
	*labels
	names     []string
	exception *conclavev1.RotationException
}

// labels are shared among rows. Pinned is the environment that ACL policies compare.
type labels struct{ kind, class, owner, environment, pinned, parent string }

// index has the rows of a mount.
type index struct {
	mu       sync.Mutex
	follower *inventory.Follower
	basis    basis
	// rows are sorted by path. The slice is replaced, so searches read it without the lock.
	rows []*row
	// No row changes with time alone from updated to validUntil.
	updated, validUntil int64
}

// basis is what all rows of a mount depend on.
type basis struct {
	path, engine string
	inherited    engine.Labels
	policies     [2]uint64
}

// clockSlack exceeds the duration of a request. An earlier time means that the clock was set back.
const clockSlack = 120

func (s *Store) indexOf(key state.Key) *index {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.indexes[key] == nil {
		s.indexes[key] = &index{follower: s.inventory.Follow()}
	}
	return s.indexes[key]
}

// rowsOf returns the rows of a mount in the node's latest state. The view of a request would not
// do, because a concurrent search can have advanced the index beyond it.
func (s *Store) rowsOf(key state.Key, path string, now time.Time) ([]*row, error) {
	x := s.indexOf(key)
	x.mu.Lock()
	defer x.mu.Unlock()
	root, err := s.host.View()
	if err != nil {
		return nil, err
	}
	v, open := root.In(key.Namespace)
	if !open {
		return nil, state.ErrSealed
	}
	m, _ := s.mounts.Of(v, path)
	if m == nil || m.Prefix != key.Path {
		return nil, nil
	}
	assess, err := rotation.Assessor(v, now)
	if err != nil {
		return nil, err
	}
	current := basis{path, m.Engine.Type, m.Options.Inherited(), rotation.PolicyVersion(v)}
	x.follower.Advance(root)
	names, all := x.follower.Changed(v, m, current != x.basis || now.Unix() < x.updated-clockSlack)
	if x.basis, x.updated = current, now.Unix(); all {
		x.rows = nil
	}
	outdated := x.expired()
	for name := range names {
		outdated = append(outdated, path+"/"+name)
	}
	shared := map[labels]*labels{}
	x.replace(outdated, func(path string) *row {
		item, err := s.inventory.Find(v.Begin(false), now, path)
		if item == nil || item.Leased {
			return nil
		}
		var a rotation.Assessment
		if err == nil {
			a, err = assess(item)
		}
		r := newRow(item, a, shared)
		r.unreadable = err != nil
		return r
	})
	return x.rows, nil
}

// expired returns the paths of the rows that time has outdated.
func (x *index) expired() (paths []string) {
	if x.updated < x.validUntil {
		return nil
	}
	x.validUntil = math.MaxInt64
	for _, r := range x.rows {
		if r.validUntil <= x.updated {
			paths = append(paths, r.path)
		} else {
			x.validUntil = min(x.validUntil, r.validUntil)
		}
	}
	return paths
}

// replace loads the rows of some paths again. Load returns nil for a credential that is gone.
func (x *index) replace(paths []string, load func(string) *row) {
	if len(paths) == 0 {
		return
	}
	slices.Sort(paths)
	rest, merged := x.rows, make([]*row, 0, len(x.rows)+len(paths))
	for _, path := range slices.Compact(paths) {
		i, known := position(rest, path)
		if merged, rest = append(merged, rest[:i]...), rest[i:]; known {
			rest = rest[1:]
		}
		if r := load(path); r != nil {
			merged, x.validUntil = append(merged, r), min(x.validUntil, r.validUntil)
		}
	}
	x.rows = append(merged, rest...)
}

func position(rows []*row, path string) (int, bool) {
	return slices.BinarySearchFunc(rows, path, func(r *row, path string) int { return strings.Compare(r.path, path) })
}

func below(rows []*row, prefix string) []*row {
	from, _ := position(rows, prefix)
	to, _ := position(rows, prefix+"\xff")
	return rows[from:to]
}

func newRow(item *inventory.Item, a rotation.Assessment, shared map[labels]*labels) *row {
	l := labels{item.Kind, item.Values()[0], item.Owner, item.Environment, item.Exact.Environment, item.ParentPath()}
	if shared[l] == nil {
		shared[l] = new(l)
	}
	r := &row{
		path: item.Path, labels: shared[l], names: item.Names, exception: a.Exception,
		changed: seconds(item.Oldest), due: seconds(a.Due), expires: seconds(item.Expires), validUntil: a.ValidUntil,
		text: strings.ToLower(strings.Join(append([]string{item.Path, l.class, l.owner, l.environment}, item.Names...), "\n")),
	}
	r.signature = signatureOf(r.text)
	if strings.HasPrefix(r.text, r.path) {
		r.path = r.text[:len(r.path)] // one copy for both
	}
	for _, status := range a.Statuses {
		r.statuses |= statusBit(status)
	}
	return r
}

// signatureOf sets a bit for each pair of adjacent bytes, so a text has all the bits of a word that
// it contains. That rules out most rows without a cache miss for their text.
func signatureOf(text string) (bits uint64) {
	for i := 1; i < len(text); i++ {
		bits |= 1 << ((31*text[i-1] + text[i]) % 64)
	}
	return bits
}

// statusBit returns 0 for an unknown status.
func statusBit(status string) uint32 {
	if i := slices.Index(rotation.Statuses[:], status); i >= 0 {
		return 1 << i
	}
	return 0
}

func seconds(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}
