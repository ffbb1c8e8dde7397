package inventory

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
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
	// Name selects certificates; see engine.MatchName.
	Name string
	// Expiring selects what is valid and expires within this time.
	Expiring time.Duration
	// Viewer limits the list to what a caller may see. Nil sees everything.
	Viewer *Viewer
}

// Viewer is a caller in a namespace.
type Viewer struct {
	acl *policy.ACL
	// from is the path from the caller's namespace to this one.
	from string
	now  time.Time
}

// ViewerOf returns the caller of a request, in the namespace of the request.
func ViewerOf(ctx context.Context, now time.Time) *Viewer {
	return &Viewer{access.CallerOf(ctx).ACL, access.CalledBy(ctx).From, now}
}

// permission returns the path and capability that let a caller see an entry.
func (src source) permission(name string) (string, policy.Capability) {
	if src.leases {
		return sysPath + "/leases/lookup/" + src.path + "/" + name[:max(strings.LastIndexByte(name, '/'), 0)], policy.List | policy.Sudo
	}
	p := src.Describes(name)
	capability := access.CapabilityOf(p.Verb)
	if p.Sudo {
		capability |= policy.Sudo
	}
	return strings.TrimSuffix(src.path+"/"+p.Path, "/"), capability
}

// Sees reports whether the caller may see an item, and names the permission that decides it.
func (w *Viewer) Sees(item *Item) (allowed bool, capability policy.Capability, path string) {
	path, capability = item.source.permission(item.Name)
	return w.allows(path, capability, item.Exact.Environment), capability, path
}

// Changes reports whether the caller may give an item a new value, and names the path that decides
// it. A caller who may write only some fields or values may not have it replaced by another one.
func (w *Viewer) Changes(item *Item) (allowed bool, path string) {
	if item.Leased || item.source.Changes == nil {
		return false, item.Path
	}
	path = item.source.path + "/" + item.source.Changes(item.Name)
	return w.allows(path, policy.Update, item.Exact.Environment), path
}

func (w *Viewer) allows(path string, capability policy.Capability, environment string) bool {
	q := policy.Question{Path: w.from + path, Capability: capability, Now: w.now, Environments: []string{environment}}
	if capability == policy.Update {
		q.Parameters = func() []engine.Parameter { return []engine.Parameter{{Names: []string{"data"}, Values: []string{""}}} }
	}
	return w.acl.Decide(&q).Allowed
}

// reaches reports whether the caller has any capability below a path.
func (w *Viewer) reaches(path string) bool { return w == nil || w.acl.Reaches(w.from+path, w.now) }

// seesName is Sees before the entry is read.
func (w *Viewer) seesName(v *state.View, src source, name string) bool {
	if w == nil {
		return true
	}
	var labels engine.Labels
	if !src.leases && src.Labels != nil && src.pinnable() {
		labels, _ = src.Labels(v.Begin(false).Below(src.prefix()), name) // without them, no pinned policy applies
	}
	path, capability := src.permission(name)
	return w.allows(path, capability, labels.Environment)
}

// Placeholder returns the item that a credential at a path would have, without an entry. It lets a
// route authorize its caller before it says that there is no credential.
func (s *Store) Placeholder(v *state.View, path string) *Item {
	item := &Item{Path: path, Name: path, source: source{Credentials: unknown}}
	if m, name := s.mounts.Of(v, path); m != nil && name != "" {
		if all := sourcesOf(m, strings.TrimSuffix(path, "/"+name)); len(all) > 0 && !all[0].leases {
			item.Name, item.source = name, all[0]
			return item
		}
	}
	item.source.path, item.Name, _ = strings.Cut(path, "/")
	return item
}

var unknown = &engine.Credentials{
	Describes: func(name string) engine.Permission { return engine.Permission{Verb: engine.Read, Path: name} },
	Changes:   func(name string) string { return name },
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
}

// FullPath is the path from the namespace of the listing.
func (l Listed) FullPath() string { return l.In.Prefix + l.Path }

// List yields the credentials of one namespace, sorted by path. A damaged record yields an error
// and an item that has only its paths.
func (s *Store) List(v *state.View, now time.Time, q Query) iter.Seq2[*Item, error] {
	return func(yield func(*Item, error) bool) {
		for l, err := range s.ListIn([]Space{{View: v}}, now, q) {
			if !yield(l.Item, err) {
				return
			}
		}
	}
}

// ListIn is List for several namespaces. The paths in the query are full ones.
func (s *Store) ListIn(spaces []Space, now time.Time, q Query) iter.Seq2[Listed, error] {
	return func(yield func(Listed, error) bool) {
		var all []*stream
		for _, in := range spaces {
			sources, err := s.sources(in.View, q)
			if err != nil && !yield(Listed{&Item{}, in}, err) {
				return
			}
			for _, src := range sources {
				all = append(all, &stream{in: in, source: src, start: in.Prefix + src.path + "/"})
			}
		}
		for c := range sorted(all, q) {
			viewer := q.Viewer
			if viewer != nil && c.in.Prefix != "" {
				viewer = &Viewer{viewer.acl, viewer.from + c.in.Prefix, viewer.now}
			}
			if !viewer.seesName(c.in.View, c.source, c.name) {
				continue
			}
			item, err := c.get(c.in.Begin(false), now, c.name)
			if item != nil && (err != nil || q.selects(item, now)) && !yield(Listed{item, c.in}, err) {
				return
			}
		}
	}
}

func (q *Query) selects(item *Item, now time.Time) bool {
	if q.Expiring > 0 && (item.Revoked || item.Deleted || !item.Expires.After(now) || item.Expires.After(now.Add(q.Expiring))) {
		return false
	}
	if q.Name != "" && !slices.ContainsFunc(item.Names, func(name string) bool { return engine.MatchName(q.Name, name) }) {
		return false
	}
	return (q.Kind == "" || q.Kind == item.Kind) && q.Labels.Match(item.Labels) && (!q.Compromised || item.Compromised != nil)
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
	in    Space
	start string
}

// candidate is a name of a stream.
type candidate struct {
	*stream
	name string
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
		scan := st.Scan
		tx := st.in.Begin(false).Below(st.prefix())
		if st.leases {
			scan, tx = engine.NamesBelow(""), st.in.Begin(false).Below(mount.Leases+st.prefix())
		}
		for name := range scan(tx, after) {
			if directory != "" && name >= directory+"0" { // "0" follows "/"
				return
			}
			if (directory == "" || name == directory || strings.HasPrefix(name, directory+"/")) && !yield(candidate{st, name}) {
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
