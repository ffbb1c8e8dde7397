package identity

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) groupRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Write, "group", "create or update a group", s.writeGroup).InVault(writeInVault).Naming(s.namesGroup).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.List, "group/id", "list groups by ID", s.listGroups),
		engine.Handle(engine.Read, "group/id/*", "read a group", s.readGroup).Shaped(groupShape),
		engine.Handle(engine.Write, "group/id/*", "update a group", s.writeGroupByID).InVault(writeInVault).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.Delete, "group/id/*", "delete a group", s.deleteGroup),
		engine.Handle(engine.List, "group/name", "list groups by name", s.listGroupNames),
		engine.Handle(engine.Read, "group/name/*", "read a group", s.readGroupByName),
		engine.Handle(engine.Write, "group/name/*", "create or update a group", s.writeGroupByName).InVault(writeInVault).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.Delete, "group/name/*", "delete a group", s.deleteGroupByName),
		engine.Handle(engine.Write, "group-alias", "create a group alias", s.writeGroupAlias).InVault(writeInVault).Naming(s.namesGroupAlias).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.List, "group-alias/id", "list group aliases", s.listGroupAliases),
		engine.Handle(engine.Read, "group-alias/id/*", "read a group alias", s.readGroupAlias),
		engine.Handle(engine.Write, "group-alias/id/*", "update a group alias", s.writeGroupAliasByID).InVault(writeInVault).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.Delete, "group-alias/id/*", "delete a group alias", s.deleteGroupAlias),
		engine.Handle(engine.Write, "lookup/group", "look up a group by name, ID or alias", s.lookupGroup).Accepts(schema.OneOf("name", "id", "alias_id", "alias_name")).InVault(engine.Vault{Missing: engine.Empty}).
			WithAccess(impact.Neutral),
	}
}

var errNoGroup = fault.New(fault.NotFound, "there is no such group; see 'conclave list identity/group/name'")

// maxMembers keeps a group's record within a transaction.
const maxMembers = 100_000

// groupsToChange returns all groups, for a change that depends on them being as they are.
func (s *Store) groupsToChange(tx *state.Tx) (*Table, error) {
	if _, _, err := tx.Get(groupsFence); err != nil {
		return nil, err
	}
	tx.Put(groupsFence, new(engine.Record))
	return s.Groups(tx.View)
}

func (s *Store) writeGroup(ctx context.Context, call *engine.Call, in *conclavev1.WriteGroupRequest) (*conclavev1.WriteGroupResponse, error) {
	return s.changeGroup(ctx, call, in, in.Id, in.Name)
}

func (s *Store) namesGroup(call *engine.Call, input proto.Message) (bool, error) {
	in := input.(*conclavev1.WriteGroupRequest)
	table, err := s.Groups(state.Whole(call.Tx).View)
	if err != nil {
		return false, err
	}
	return in.Id != "" || table.spelled(in.Name) != nil, nil
}

func (s *Store) writeGroupByID(ctx context.Context, call *engine.Call, in *conclavev1.WriteGroupRequest) (*conclavev1.WriteGroupResponse, error) {
	if in.Id != "" && in.Id != call.Path {
		return nil, errOtherID
	}
	return s.changeGroup(ctx, call, in, call.Path, in.Name)
}

func (s *Store) writeGroupByName(ctx context.Context, call *engine.Call, in *conclavev1.WriteGroupRequest) (*conclavev1.WriteGroupResponse, error) {
	if in.Id != "" || in.Name != "" && in.Name != call.Path {
		return nil, fault.New(fault.Invalid, "the path sets the group name; to rename the group, write to identity/group/id/ID")
	}
	return s.changeGroup(ctx, call, in, "", call.Path)
}

// changeGroup changes a group that is found by its id or name. A name that is new makes a group,
// and one beside an id renames it.
func (s *Store) changeGroup(ctx context.Context, call *engine.Call, in *conclavev1.WriteGroupRequest, id, name string) (*conclavev1.WriteGroupResponse, error) {
	tx := state.Whole(call.Tx)
	table, err := s.groupsToChange(tx)
	if err != nil {
		return nil, err
	}
	before := table.find(byID, id)
	switch {
	case id != "" && before == nil:
		return nil, errNoGroup
	case id == "" && name != "":
		before = table.spelled(name)
	}
	exists := before != nil
	if !exists {
		id = newID(ctx)
		before = &group{id, 0, &peerv1.GroupRecord{Created: call.Now.Unix(), External: in.Type == "external"}}
		name = cmp.Or(name, "group_"+id)
	} else if id == "" {
		name = before.Name
	}
	after, err := before.changed(tx.View, in, cmp.Or(name, before.Name))
	if err != nil {
		return nil, err
	}
	if err := table.check(after); err != nil {
		return nil, err
	}
	change := table.groupChange(tx.View, before, after)
	if err := s.access.Permit(ctx, tx, call.Now, change); err != nil {
		return nil, err
	}
	after.Updated = call.Now.Unix()
	auditGroup(call, after.id, before.GroupRecord, after.GroupRecord)
	out := &conclavev1.WriteGroupResponse{Id: after.id, Name: after.Name}
	if call.VaultAPI && exists {
		out.Reset() // see writeInVault
	}
	return out, state.Write(tx, groupsPrefix+after.id, after.GroupRecord, 0)
}

// changed returns the group as the input wants it.
func (g *group) changed(v *state.View, in *conclavev1.WriteGroupRequest, name string) (*group, error) {
	set := &conclavev1.WriteGroupRequest{Metadata: g.Metadata, Policies: g.Policies, MemberGroupIds: g.Groups}
	engine.Update(set, in)
	if set.Type != "" && set.Type != g.kind() {
		return nil, fault.New(fault.Invalid, `the group type must be "internal" or "external" and cannot be changed`)
	}
	if g.External && len(set.MemberEntityIds)+len(set.MemberGroupIds) > 0 {
		return nil, fault.New(fault.Invalid, "members of an external group come from its auth method and cannot be set manually")
	}
	if err := CheckNamed(name, set.Metadata, access.Lower(set.Policies)); err != nil {
		return nil, err
	}
	after := &group{g.id, 0, proto.CloneOf(g.GroupRecord)}
	after.Name, after.Metadata, after.Policies, after.Groups = name, set.Metadata, access.Sorted(access.Lower(set.Policies)), access.Sorted(set.MemberGroupIds)
	if len(in.MemberEntityIds) == 0 && !slices.Contains(in.Given, "member_entity_ids") {
		return after, nil
	}
	storeMembers(after.GroupRecord, in.MemberEntityIds)
	return after, checkMembers(v, in.MemberEntityIds)
}

func (g *group) kind() string {
	if g.External {
		return "external"
	}
	return "internal"
}

// check refuses a group that would not fit among the others.
func (t *Table) check(g *group) error {
	if other := t.find(byName, nameKey(g.Name)); other != nil && other.id != g.id {
		return fault.New(fault.AlreadyExists, "the name is already in use; names that differ only in case or spaces are considered equal")
	}
	up := t.above([]*group{g})
	for _, id := range g.Groups {
		if t.find(byID, id) == nil {
			return fault.New(fault.NotFound, "member_group_ids contains an unknown group ID")
		}
		if slices.ContainsFunc(up, func(g *group) bool { return g.id == id }) {
			return fault.New(fault.Invalid, "a group cannot be a member of itself, directly or indirectly")
		}
	}
	return nil
}

func checkMembers(v *state.View, ids []string) error {
	if len(ids) > maxMembers {
		return fault.New(fault.Invalid, "a group can have at most %d member entities; use subgroups", maxMembers)
	}
	for _, id := range ids {
		if v.RevisionOf(EntitiesPrefix+id) == 0 {
			return fault.New(fault.NotFound, "member_entity_ids contains an unknown entity ID")
		}
	}
	return nil
}

// groupChange tells what the change of a group means for those who belong to it.
func (t *Table) groupChange(v *state.View, before, after *group) (change access.Change) {
	change.Gives, change.Takes = access.Difference(after.Policies, before.Policies), access.Difference(before.Policies, after.Policies)
	joined, left := len(access.Difference(after.Groups, before.Groups)) > 0, len(access.Difference(before.Groups, after.Groups)) > 0
	if !sameMembers(before.GroupRecord, after.GroupRecord) {
		was, is := before.members(v), after.members(v)
		joined, left = joined || !within(is, was), left || !within(was, is)
	}
	if !before.concerns(v) {
		change.Takes = nil
	}
	if joined {
		change.Gives = append(change.Gives, t.given(after)...)
	}
	if left {
		change.Takes = append(change.Takes, t.given(before)...)
	}
	if joined || left {
		change.Speaks = t.spoken(after)
	}
	ways := []string{"identity.groups.ids." + after.id + ".", "identity.groups.names." + after.Name + "."}
	if before.Name != after.Name {
		change.Speaks = append(change.Speaks, ways[0]+"name", ways[1], "identity.groups.names."+before.Name+".")
	}
	for _, key := range access.ChangedKeys(before.Metadata, after.Metadata) {
		change.Speaks = append(change.Speaks, ways[0]+"metadata."+key, ways[1]+"metadata."+key)
	}
	return change
}

// concerns reports whether somebody may have the group's policies. Who belongs to an external group
// is known to its auth method alone: what is on record of them can be late.
func (g *group) concerns(v *state.View) bool {
	return g.Alias != nil || len(g.Groups) > 0 || len(g.members(v)) > 0
}

// within reports whether all of a are in b. Both are in order.
func within(a, b []string) bool {
	return !slices.ContainsFunc(a, func(s string) bool {
		_, found := slices.BinarySearch(b, s)
		return !found
	})
}

// given are the policies that somebody has by belonging to the group.
func (t *Table) given(g *group) (policies []string) {
	for _, up := range t.above([]*group{g}) {
		policies = append(policies, up.Policies...)
	}
	return policies
}

// spoken are the templates that have values for those who belong to the group alone.
func (t *Table) spoken(g *group) (templates []string) {
	for _, up := range t.above([]*group{g}) {
		templates = append(templates, "identity.groups.ids."+up.id+".", "identity.groups.names."+up.Name+".")
	}
	return templates
}

func (s *Store) deleteGroup(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.IdentityEmpty, error) {
	return s.dropGroup(ctx, call, func(t *Table) *group { return t.find(byID, call.Path) })
}

func (s *Store) deleteGroupByName(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.IdentityEmpty, error) {
	return s.dropGroup(ctx, call, func(t *Table) *group { return t.spelled(call.Path) })
}

func (s *Store) dropGroup(ctx context.Context, call *engine.Call, find func(*Table) *group) (*conclavev1.IdentityEmpty, error) {
	tx := state.Whole(call.Tx)
	table, err := s.groupsToChange(tx)
	if err != nil {
		return nil, err
	}
	g := find(table)
	if g == nil {
		return nil, errNoGroup
	}
	if g.concerns(tx.View) {
		if err := s.access.Permit(ctx, tx, call.Now, access.Change{Takes: table.given(g), Speaks: table.spoken(g)}); err != nil {
			return nil, err
		}
	}
	auditGroup(call, g.id, g.GroupRecord, nil)
	tx.Delete(groupsPrefix + g.id)
	for _, parent := range table.parents(g.id) {
		rest := proto.CloneOf(parent.GroupRecord)
		rest.Groups = slices.DeleteFunc(rest.Groups, func(id string) bool { return id == g.id })
		if err := state.Write(tx, groupsPrefix+parent.id, rest, 0); err != nil {
			return nil, err
		}
	}
	return new(conclavev1.IdentityEmpty), nil
}
