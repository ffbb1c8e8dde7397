package inventory

import (
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Query selects credentials. The zero value selects all.
type Query struct {
	// Path is that of a credential or a directory, and After the last path of the previous page.
	Path, After string
	Kind        string
	Labels      engine.Labels
	// NoLeases leaves out leases, and NoDomains the entries of core's domains.
	NoLeases, NoDomains bool
	// Compromised selects only marked credentials.
	Compromised bool
	// NoDeleted leaves out credentials without a readable version, unless they are marked.
	NoDeleted bool
	// Name selects certificates; see engine.MatchName.
	Name string
	// Expiring selects what is valid and expires within this time.
	Expiring time.Duration
	// Viewer limits the list to what a caller may see. Nil sees everything.
	Viewer *Viewer
}

// Space is a namespace in a listing.
type Space struct {
	*state.View
	// Prefix is its path from the namespace of the listing with a trailing slash, or empty.
	Prefix string
}

// Listed is an item with its namespace. Its Path is relative to that namespace.
type Listed struct {
	*Item
	In Space

	from candidate
}

// Compact returns a function that returns the item, and usually takes far less memory.
func (l Listed) Compact() func() *Item {
	if st, row := l.from.stream, l.from.row; row != nil {
		return func() *Item { return st.unpack(row) }
	}
	return func() *Item { return l.Item }
}

// FullPath is the path from the namespace of the listing.
func (l Listed) FullPath() string { return l.In.Prefix + l.Path }

// List yields the credentials of one namespace, sorted by path, from the records of the view. A
// damaged record yields an error and an item that has only its paths.
func (s *Store) List(v *state.View, now time.Time, q Query) iter.Seq2[*Item, error] {
	return func(yield func(*Item, error) bool) {
		for l, err := range s.listIn([]Space{{View: v}}, now, q, false) {
			if !yield(l.Item, err) {
				return
			}
		}
	}
}

// Overview is List for reports about several namespaces, with full paths in the query. It reads
// stored credentials from the index; see Table.Item.
func (s *Store) Overview(spaces []Space, now time.Time, q Query) iter.Seq2[Listed, error] {
	return s.listIn(spaces, now, q, true)
}

var errUnreadable = fault.New(fault.Internal, "the record of a credential cannot be read")

func (s *Store) listIn(spaces []Space, now time.Time, q Query, indexed bool) iter.Seq2[Listed, error] {
	return func(yield func(Listed, error) bool) {
		var all []*stream
		for _, in := range spaces {
			sources, err := s.sources(in.View, q)
			if err != nil && !yield(Listed{Item: &Item{}, In: in}, err) {
				return
			}
			for _, src := range sources {
				st := &stream{source: src, in: in, start: in.Prefix + src.path + "/", viewer: q.Viewer.in(in), now: now}
				if all = append(all, st); indexed && src.mount != nil && !src.leases {
					st.store = s
				}
			}
		}
		for c := range sorted(all, q) {
			if item, err := c.item(); item != nil && (err != nil || q.selects(item, now)) && !yield(Listed{item, c.in, c}, err) {
				return
			}
		}
	}
}

// maySelect rules out rows before they are unpacked for selects.
func (q *Query) maySelect(g *Group, now time.Time) bool {
	t := g.Traits
	if t.Unreadable {
		return true
	}
	if q.Expiring > 0 {
		from, to := DayOf(now.Unix()), DayOf(now.Add(q.Expiring).Unix())
		if t.Revoked || t.Deleted || !slices.ContainsFunc(g.ExpiryDays, func(d DayCount) bool { return from <= d.Day && d.Day <= to }) {
			return false
		}
	}
	return (q.Name == "" || t.Named) && q.selectsEntry(&t.Entry, t.Marked)
}

func (q *Query) selectsEntry(e *engine.Entry, marked bool) bool {
	if !marked && (q.Compromised || q.NoDeleted && e.FullyDeleted()) {
		return false
	}
	return (q.Kind == "" || q.Kind == e.Kind) && q.Labels.Match(e.Labels)
}

func (q *Query) selects(item *Item, now time.Time) bool {
	if q.Expiring > 0 && (item.Revoked || item.Deleted || !item.Expires.After(now) || item.Expires.After(now.Add(q.Expiring))) {
		return false
	}
	if q.Name != "" && !slices.ContainsFunc(item.Names, func(name string) bool { return engine.MatchName(q.Name, name) }) {
		return false
	}
	return q.selectsEntry(&item.Entry, item.Compromised != nil)
}

func (s *Store) sources(v *state.View, q Query) (all []source, err error) {
	table, err := s.mounts.Table(v)
	if err != nil {
		return nil, err
	}
	for path, m := range table.ByPath {
		all = append(all, sourcesOf(m, path)...)
	}
	if !q.NoDomains {
		all = append(all, s.domainSources()...)
	}
	return slices.DeleteFunc(all, func(src source) bool { return src.leases && q.NoLeases }), nil
}

// stream is a source in a listing. All its full paths begin with start.
type stream struct {
	source
	in     Space
	start  string
	viewer *Viewer
	now    time.Time
	// store is nil unless the stream may read the index.
	store *Store
}

// candidate is a name of a stream.
type candidate struct {
	*stream
	name string
	// row is set if the name comes from the index, which yields only what the viewer sees.
	row *Row
}

// item returns nil if there is no such credential, or the viewer may not see it.
func (c candidate) item() (*Item, error) {
	switch {
	case c.row != nil && c.row.Traits.Unreadable:
		return c.unpack(c.row), errUnreadable
	case c.row != nil:
		return c.unpack(c.row), nil
	case !c.viewer.seesName(c.in.View, c.source, c.name):
		return nil, nil
	}
	return c.get(c.in.Begin(false), c.now, c.name)
}

// candidates yields the names behind a name. It may omit those that lack a prefix or that the query
// does not select. While the index is unavailable, the records give the same result more slowly.
func (st *stream) candidates(q Query, prefix, after string) iter.Seq2[string, *Row] {
	if st.store != nil {
		if t, err := st.store.readyTable(st.in.View, st.mount, st.path, st.now); err == nil {
			return st.rows(t, q, prefix, after)
		}
	}
	scan, below := st.Scan, st.prefix()
	if st.leases {
		scan, below = engine.NamesBelow(""), mount.Leases+below
	}
	return func(yield func(string, *Row) bool) {
		scan(st.in.Begin(false).Below(below), after)(func(name string) bool { return yield(name, nil) })
	}
}

func (st *stream) rows(t *Table, q Query, prefix, after string) iter.Seq2[string, *Row] {
	sees := func(*Group) Match { return All }
	if st.viewer != nil {
		sees = st.viewer.SightOf(st.mount, st.path).Sees
	}
	rows := t.Rows(after, func(g *Group) Match {
		if !q.maySelect(g, st.now) || g.Below("", prefix) == None {
			return None
		}
		return sees(g)
	})
	return func(yield func(string, *Row) bool) {
		rows(func(g *Group) bool { return yield(g.First.Name, g.First) })
	}
}

// names yields the names whose full paths are in the directory and the page of the query.
func (st *stream) names(q Query) iter.Seq[candidate] {
	return func(yield func(candidate) bool) {
		after, inside := strings.CutPrefix(q.After, st.start)
		if !inside {
			if after = ""; q.After > st.start {
				return
			}
		}
		directory, inside := strings.CutPrefix(q.Path, st.start)
		if !inside {
			if directory = ""; q.Path != "" && !strings.HasPrefix(st.start, q.Path+"/") {
				return
			}
		}
		after = max(after, directory[:max(len(directory)-1, 0)])
		for name, row := range st.candidates(q, directory, after) {
			if directory != "" && name >= directory+"0" { // "0" follows "/"
				return
			}
			if (directory == "" || name == directory || strings.HasPrefix(name, directory+"/")) && !yield(candidate{st, name, row}) {
				return
			}
		}
	}
}

// sorted yields the names of all streams by full path. Only streams whose paths nest, such as a
// mount and its leases, have to be merged.
func sorted(all []*stream, q Query) iter.Seq[candidate] {
	slices.SortStableFunc(all, func(a, b *stream) int { return strings.Compare(a.start, b.start) })
	return func(yield func(candidate) bool) {
		for i := 0; i < len(all); {
			start, names := all[i].start, all[i].names(q)
			for i++; i < len(all) && strings.HasPrefix(all[i].start, start); i++ {
				names = merge(names, all[i].names(q))
			}
			for c := range names {
				if !yield(c) {
					return
				}
			}
		}
	}
}

func merge(a, b iter.Seq[candidate]) iter.Seq[candidate] {
	return func(yield func(candidate) bool) {
		next, stop := iter.Pull(b)
		defer stop()
		other, more := next()
		for c := range a {
			for ; more && other.start+other.name < c.start+c.name; other, more = next() {
				if !yield(other) {
					return
				}
			}
			if !yield(c) {
				return
			}
		}
		for more && yield(other) {
			other, more = next()
		}
	}
}

// NotCovered says which mounts of a namespace supply no entries although they may have credentials.
func (s *Store) NotCovered(v *state.View) []string { return s.notCovered(Space{View: v}, nil) }

func (s *Store) notCovered(in Space, w *Viewer) (lines []string) {
	table, err := s.mounts.Table(in.View)
	if err != nil {
		return nil // List reports it
	}
	types := map[string]string{}
	for _, e := range table.Record.Entries {
		path := e.Mount.Path
		if m := table.ByPath[path]; (m == nil || m.Engine.Credentials == nil) && !strings.HasPrefix(path, mount.Auth) && w.reaches(in.Prefix+path) {
			types[in.Prefix+path] = e.Mount.Type
		}
	}
	for _, path := range slices.Sorted(maps.Keys(types)) {
		lines = append(lines, fmt.Sprintf("The mount %s is not covered: this version cannot list the credentials of the type %s.", path, types[path]))
	}
	return lines
}
