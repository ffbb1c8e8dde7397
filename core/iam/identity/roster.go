package identity

import (
	"bytes"
	"iter"
	"slices"
	"strings"

	"github.com/tidwall/btree"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// groupIndex is one way to look up groups.
type groupIndex byte

const (
	byID groupIndex = iota
	byName
	byAlias // the accessor and the name of the alias
	byAliasID
	byMember // the ID of a member group
)

// entry is a group under one of its keys. The groups of one key are in the order of their IDs.
type entry struct {
	index   groupIndex
	key, id string
	group   *group
}

func (e entry) less(o entry) bool {
	switch {
	case e.index != o.index:
		return e.index < o.index
	case e.key != o.key:
		return e.key < o.key
	}
	return e.id < o.id
}

func (g *group) entries() []entry {
	all := []entry{{byID, g.id, g.id, g}, {byName, nameKey(g.Name), g.id, g}}
	if a := g.Alias; a != nil {
		all = append(all, entry{byAlias, a.Accessor + "/" + a.Name, g.id, g}, entry{byAliasID, a.Id, g.id, g})
	}
	for _, member := range g.Groups {
		all = append(all, entry{byMember, member, g.id, g})
	}
	return all
}

// entryTree hides a *btree.BTreeG[entry] from other packages, each of which would compile all its
// methods again.
type entryTree struct{ tree any }

//go:noinline
func (t entryTree) Ascend(from entry, yield func(entry) bool) {
	t.tree.(*btree.BTreeG[entry]).Ascend(from, yield)
}

// memberTree hides a *btree.BTreeG[membership] in the same way.
type memberTree struct{ tree any }

//go:noinline
func (t memberTree) Ascend(from membership, yield func(membership) bool) {
	t.tree.(*btree.BTreeG[membership]).Ascend(from, yield)
}

// membership says that an entity is itself a member of a group.
type membership struct{ entity, group rawID }

func (m membership) compare(o membership) int {
	if c := bytes.Compare(m.entity[:], o.entity[:]); c != 0 {
		return c
	}
	return bytes.Compare(m.group[:], o.group[:])
}

func (m membership) less(o membership) bool { return m.compare(o) < 0 }

// roster follows the groups of a namespace in copy-on-write trees, so that a change costs the same
// among any number of groups and members.
type roster struct {
	at      state.GroupsPosition
	groups  map[string]*group
	entries *btree.BTreeG[entry]
	members *btree.BTreeG[membership]
}

func newRoster() *roster {
	options := btree.Options{NoLocks: true}
	return &roster{groups: map[string]*group{}, entries: btree.NewBTreeGOptions(entry.less, options), members: btree.NewBTreeGOptions(membership.less, options)}
}

// Groups returns the groups of a namespace.
func (s *Store) Groups(v *state.View) (*Table, error) {
	at := engine.Revision{Epoch: v.Revision().Epoch, Index: v.Marks()[state.Groups]}
	if t, ok := s.tables.Get(v.Namespace(), at); ok {
		return t, nil
	}
	s.grouping.Lock()
	defer s.grouping.Unlock()
	if t, ok := s.tables.Get(v.Namespace(), at); ok {
		return t, nil
	}
	kept, _ := s.rosters.Get(v.Namespace(), at.Epoch)
	r, ok := kept.(*roster)
	if !ok {
		r = newRoster()
		s.rosters.Put(v.Namespace(), at.Epoch, r)
	}
	t, err := r.follow(v)
	if err == nil {
		s.tables.Put(v.Namespace(), at, t)
	}
	return t, err
}

// Prepare works out who belongs to which group before anybody asks. What fails here fails again for
// who asks.
func (s *Store) Prepare(v *state.View) {
	for in := range v.Namespaces() {
		_, _ = s.Groups(in)
	}
}

// follow changes the roster to the groups of a view, which can also be an earlier one.
func (r *roster) follow(v *state.View) (*Table, error) {
	changed, err := r.changesIn(v)
	if err != nil {
		return nil, err
	}
	isFirst := len(r.groups) == 0
	for id, g := range changed {
		old := r.groups[id]
		if r.replace(old, g); !isFirst {
			r.replaceMembers(old, g)
		}
	}
	if isFirst {
		r.loadMembers()
	}
	r.at = v.GroupsPosition()
	return &Table{entryTree{r.entries.Copy()}, memberTree{r.members.Copy()}}, nil
}

// changesIn returns the groups that differ in a view, by ID. A deleted group is nil.
func (r *roster) changesIn(v *state.View) (map[string]*group, error) {
	changed := map[string]*group{}
	for _, path := range r.candidatesIn(v) {
		id, revision := strings.TrimPrefix(path, groupsPrefix), v.RevisionOf(path)
		switch old := r.groups[id]; {
		case changed[id] != nil, old == nil && revision == 0:
		case revision == 0:
			changed[id] = nil
		case old == nil || old.revision != revision:
			record, err := state.Read(v.Begin(false), path, new(peerv1.GroupRecord))
			if err != nil {
				return nil, err
			}
			changed[id] = &group{id, revision, record}
		}
	}
	return changed, nil
}

// candidatesIn returns the paths of the groups that can differ in a view.
func (r *roster) candidatesIn(v *state.View) []string {
	paths, known := v.GroupsChanged(r.at)
	if known {
		return paths
	}
	for path := range v.Scan(groupsPrefix, "") {
		paths = append(paths, path)
	}
	for id := range r.groups {
		if !GroupExists(v, id) {
			paths = append(paths, groupsPrefix+id)
		}
	}
	return paths
}

// replace leaves the members alone. Either group can be nil.
func (r *roster) replace(old, g *group) {
	if old != nil {
		delete(r.groups, old.id)
		for _, e := range old.entries() {
			r.entries.Delete(e)
		}
	}
	if g != nil {
		r.groups[g.id] = g
		for _, e := range g.entries() {
			r.entries.Set(e)
		}
	}
}

// loadMembers adds those of all groups in order, in which a tree grows fastest.
func (r *roster) loadMembers() {
	var all []membership
	for _, g := range r.groups {
		all = slices.AppendSeq(all, g.memberships())
	}
	slices.SortFunc(all, membership.compare)
	for _, m := range all {
		r.members.Load(m)
	}
}

// replaceMembers applies only the difference. Either group can be nil.
func (r *roster) replaceMembers(old, g *group) {
	for m := range old.memberships() {
		if g == nil || !g.has(m.entity) {
			r.members.Delete(m)
		}
	}
	for m := range g.memberships() {
		if old == nil || !old.has(m.entity) {
			r.members.Set(m)
		}
	}
}

// memberships yields nothing for nil.
func (g *group) memberships() iter.Seq[membership] {
	return func(yield func(membership) bool) {
		if g == nil {
			return
		}
		id := rawOf(g.id)
		for raw := range rawMembers(g.GroupRecord) {
			if !yield(membership{raw, id}) {
				return
			}
		}
	}
}
