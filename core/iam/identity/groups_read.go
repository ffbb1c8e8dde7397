package identity

import (
	"context"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// members are the entities that belong to the group itself, in order. Ids of entities that are no
// more are left out, and those of merged entities are what they have become.
func (g *group) members(v *state.View) (ids []string) {
	for _, id := range storedMembers(g.GroupRecord) {
		if v.RevisionOf(EntitiesPrefix+id) == 0 {
			if x := v.Index(mergedPrefix + id); x != nil {
				ids = append(ids, x.Owner)
			}
			continue
		}
		ids = append(ids, id)
	}
	if g.Alias != nil {
		for _, x := range v.Scan(aliasesPrefix+g.Alias.Accessor+"/", "") {
			if x.Description != "" && slices.Contains(strings.Split(x.Description, "\n"), g.Alias.Name) {
				ids = append(ids, x.Owner)
			}
		}
	}
	return access.Sorted(ids)
}

func (s *Store) readGroup(_ context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.Group, error) {
	return s.groupAnswer(call, func(t *Table) *group { return t.find(byID, call.Path) })
}

func (s *Store) readGroupByName(_ context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.Group, error) {
	return s.groupAnswer(call, func(t *Table) *group { return t.spelled(call.Path) })
}

func (s *Store) lookupGroup(_ context.Context, call *engine.Call, in *conclavev1.IdentityLookupRequest) (*conclavev1.Group, error) {
	return s.groupAnswer(call, func(t *Table) *group { return s.lookedUpGroup(state.Whole(call.Tx).View, t, in) })
}

// lookedUpGroup returns the group that a lookup selects, or nil.
func (s *Store) lookedUpGroup(v *state.View, t *Table, in *conclavev1.IdentityLookupRequest) *group {
	switch {
	case in.Id != "":
		return t.find(byID, in.Id)
	case in.Name != "":
		return t.find(byName, nameKey(in.Name))
	case in.AliasId != "":
		return t.find(byAliasID, in.AliasId)
	}
	_, m := s.mounts.ByAccessor(v, in.AliasMountAccessor)
	if m == nil {
		return nil
	}
	return t.find(byAlias, m.Accessor+"/"+groupName(m.Engine, in.AliasName))
}

func (s *Store) groupAnswer(call *engine.Call, find func(*Table) *group) (*conclavev1.Group, error) {
	v := state.Whole(call.Tx).View
	table, err := s.Groups(v)
	if err != nil {
		return nil, err
	}
	g := find(table)
	if g == nil {
		return nil, errNoGroup
	}
	out := &conclavev1.Group{
		Id: g.id, Name: g.Name, Type: g.kind(), Metadata: g.Metadata, Policies: g.Policies, MemberEntityIds: g.members(v), MemberGroupIds: g.Groups,
		Alias: s.describeGroupAlias(v, g), CreationTime: at(g.Created), LastUpdateTime: at(g.Updated),
	}
	for _, parent := range table.parents(g.id) {
		out.ParentGroupIds = append(out.ParentGroupIds, parent.id)
	}
	return out, nil
}

func (s *Store) listGroups(_ context.Context, call *engine.Call, in *conclavev1.IdentityListRequest) (*conclavev1.IdentityList, error) {
	return s.groupPage(call, in, byID, in.After, func(g *group) string { return g.id }, sizeOf)
}

func (s *Store) listGroupNames(_ context.Context, call *engine.Call, in *conclavev1.IdentityListRequest) (*conclavev1.IdentityList, error) {
	return s.groupPage(call, in, byName, nameKey(in.After), func(g *group) string { return g.Name }, sizeOf)
}

func sizeOf(g *group, table *Table) *conclavev1.IdentityList_Info {
	size := &conclavev1.IdentityList_GroupSize{NumMemberEntities: uint32(g.size()), NumParentGroups: uint32(len(table.parents(g.id)))}
	return &conclavev1.IdentityList_Info{Name: g.Name, Size: size}
}

// groupPage lists groups in the order of an index.
func (s *Store) groupPage(call *engine.Call, in *conclavev1.IdentityListRequest, order groupIndex, after string, key func(*group) string,
	about func(*group, *Table) *conclavev1.IdentityList_Info,
) (*conclavev1.IdentityList, error) {
	table, err := s.Groups(state.Whole(call.Tx).View)
	if err != nil {
		return nil, err
	}
	limit := in.Limit
	if limit == 0 || limit > maxPage {
		limit = maxPage
	}
	out := &conclavev1.IdentityList{KeyInfo: map[string]*conclavev1.IdentityList_Info{}}
	for g := range table.after(order, after) {
		if len(out.Keys) == int(limit) {
			out.NextAfter = out.Keys[limit-1]
			return out, nil
		}
		out.Keys = append(out.Keys, key(g))
		out.KeyInfo[key(g)] = about(g, table)
	}
	return out, nil
}
