package identity

import (
	"cmp"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
)

// Change is what a transaction does to some entities or groups.
type Change struct {
	// Entities and Groups are IDs.
	Entities, Groups []string
	// Gained and Lost are policies. Through is the name of the group that they come from, if any.
	Gained, Lost []string
	Through      string
	// Event is "disabled", "enabled again", "deleted", or empty.
	Event string
}

// Changes compares the entities and groups that a transaction has written with the stored ones. It
// omits the groups that give no policy that matters.
func (s *Store) Changes(tx *state.Tx, matters func(policy string) bool) (all []Change, err error) {
	var entities, groups []string
	for key := range tx.Written() {
		if id, found := strings.CutPrefix(key.Path, EntitiesPrefix); found && key.Namespace == tx.View.Namespace() {
			entities = append(entities, id)
		} else if id, found := strings.CutPrefix(key.Path, groupsPrefix); found && key.Namespace == tx.View.Namespace() {
			groups = append(groups, id)
		}
	}
	for _, id := range entities {
		c, err := changeOfEntity(tx, id)
		if err != nil {
			return nil, err
		}
		all = append(all, c)
	}
	for _, id := range groups {
		c, err := s.changesOfGroup(tx, id, matters)
		if err != nil {
			return nil, err
		}
		all = append(all, c...)
	}
	return all, nil
}

func changeOfEntity(tx *state.Tx, id string) (Change, error) {
	before, errBefore := state.Read(tx.View.Begin(false), EntitiesPrefix+id, new(peerv1.EntityRecord))
	after, err := state.Read(tx, EntitiesPrefix+id, new(peerv1.EntityRecord))
	c := Change{Entities: []string{id}, Gained: access.Difference(after.Policies, before.Policies), Lost: access.Difference(before.Policies, after.Policies)}
	switch {
	case after.Name == "":
		c.Event = "deleted"
	case after.Disabled && !before.Disabled:
		c.Event = "disabled"
	case before.Disabled && !after.Disabled:
		c.Event = "enabled again"
	}
	return c, cmp.Or(errBefore, err)
}

func (s *Store) changesOfGroup(tx *state.Tx, id string, matters func(string) bool) ([]Change, error) {
	table, err := s.Groups(tx.View)
	if err != nil {
		return nil, err
	}
	record, err := state.Read(tx, groupsPrefix+id, new(peerv1.GroupRecord))
	if err != nil {
		return nil, err
	}
	before, after := cmp.Or(table.find(byID, id), &group{id: id, GroupRecord: new(peerv1.GroupRecord)}), &group{id: id, GroupRecord: record}
	had, has := access.Sorted(table.given(before)), access.Sorted(table.given(after))
	if !slices.ContainsFunc(slices.Concat(had, has), matters) {
		return nil, nil
	}
	were, are := access.Sorted(before.members(tx.View)), access.Sorted(after.members(tx.View))
	joined, left := without(are, were), without(were, are)
	joinedGroups := access.Difference(after.Groups, before.Groups)
	through := cmp.Or(after.Name, before.Name)
	return []Change{
		{Entities: joined, Groups: joinedGroups, Gained: has, Through: through},
		{Entities: left, Groups: access.Difference(before.Groups, after.Groups), Lost: had, Through: through},
		{
			Entities: without(are, joined), Groups: access.Difference(after.Groups, joinedGroups),
			Gained: access.Difference(has, had), Lost: access.Difference(had, has), Through: through,
		},
	}, nil
}

// without is access.Difference for long lists, which must be sorted.
func without(all, except []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(id string) bool {
		_, found := slices.BinarySearch(except, id)
		return found
	})
}
