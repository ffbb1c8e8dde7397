package identity

import (
	"cmp"
	"iter"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const (
	groupsPrefix = "core/groups/" // by id: peerv1.GroupRecord. The last change below it is marked
	// groupsFence changes with each group, so that what a change was checked against (names,
	// cycles, rights) still holds when it is committed.
	groupsFence = "core/groups-fence"
)

// group is a group as it is stored. It never changes.
type group struct {
	id       string
	revision uint64
	*peerv1.GroupRecord
}

// Table has all groups of a namespace, as one state knows them. It never changes.
type Table struct {
	entries entryTree
	members memberTree
}

// each visits the groups of a key in the order of their IDs.
func (t *Table) each(in groupIndex, key string, visit func(*group)) {
	t.entries.Ascend(entry{index: in, key: key}, func(e entry) bool {
		fits := e.index == in && e.key == key
		if fits {
			visit(e.group)
		}
		return fits
	})
}

// find returns the group with a key, or nil.
func (t *Table) find(in groupIndex, key string) (found *group) {
	t.each(in, key, func(g *group) { found = g })
	return found
}

// parents returns the groups that have a group as a member.
func (t *Table) parents(id string) (all []*group) {
	t.each(byMember, id, func(g *group) { all = append(all, g) })
	return all
}

// after yields the groups of an index whose keys follow one, in order.
func (t *Table) after(in groupIndex, key string) iter.Seq[*group] {
	return func(yield func(*group) bool) {
		t.entries.Ascend(entry{index: in, key: key}, func(e entry) bool { return e.index == in && (e.key == key || yield(e.group)) })
	}
}

// of returns the groups of an entity: first those that have it as a member itself.
func (t *Table) of(e *Entity) (all []*group, direct int) {
	for _, id := range append([]string{e.ID}, e.Merged...) {
		first := membership{entity: rawOf(id)}
		t.members.Ascend(first, func(m membership) bool {
			if m.entity != first.entity {
				return false
			}
			all = append(all, t.find(byID, m.group.String()))
			return true
		})
	}
	for _, a := range e.Aliases {
		for _, name := range a.Groups {
			if g := t.find(byAlias, a.Accessor+"/"+name); g != nil {
				all = append(all, g)
			}
		}
	}
	slices.SortFunc(all, func(a, b *group) int { return strings.Compare(a.id, b.id) })
	all = slices.Compact(all)
	direct = len(all)
	return t.above(all), direct
}

// spelled finds a group by its name as it is written, see spelledEntity.
func (t *Table) spelled(name string) *group {
	if g := t.find(byName, nameKey(name)); g != nil && g.Name == name {
		return g
	}
	return nil
}

// IDOf returns the ID of the group with a name, or "" if there is none.
func (t *Table) IDOf(name string) string {
	if g := t.find(byName, nameKey(name)); g != nil {
		return g.id
	}
	return ""
}

// above adds the groups that the given ones are in, however deep.
func (t *Table) above(groups []*group) []*group {
	for i := 0; i < len(groups); i++ {
		for _, parent := range t.parents(groups[i].id) {
			if !slices.Contains(groups, parent) {
				groups = append(groups, parent)
			}
		}
	}
	return groups
}

// Login returns what an auth method has said of a caller, as a token stores it.
func (t *Table) Login(m *mount.Mount, metadata map[string]string, groups []string) *peerv1.LoginRecord {
	return &peerv1.LoginRecord{Accessor: m.Accessor, Metadata: metadata, Groups: t.known(m, groups)}
}

// known returns those of an auth method's groups that mean something here, in the form that counts.
func (t *Table) known(m *mount.Mount, names []string) (known []string) {
	for _, name := range names {
		name = groupName(m.Engine, name)
		if t.find(byAlias, m.Accessor+"/"+name) != nil {
			known = append(known, name)
		}
	}
	slices.Sort(known)
	return slices.Compact(known)
}

// GroupExists reports whether there is a group with this ID.
func GroupExists(v *state.View, id string) bool { return v.Index(groupsPrefix+id) != nil }

func groupName(e *engine.Engine, name string) string {
	if e.Auth.UserNames || e.Auth.DirectoryNames {
		return strings.ToLower(name)
	}
	return name
}

// ID returns the id of the group with a name or id, "" when there is none.
func (t *Table) ID(name string) string {
	if g := cmp.Or(t.find(byID, name), t.find(byName, nameKey(name))); g != nil {
		return g.id
	}
	return ""
}
