package identity

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) describeGroupAlias(v *state.View, g *group) *conclavev1.GroupAlias {
	a := g.Alias
	if a == nil {
		return nil
	}
	out := &conclavev1.GroupAlias{Id: a.Id, CanonicalId: g.id, Name: a.Name, MountAccessor: a.Accessor, CreationTime: at(a.Created), LastUpdateTime: at(a.Updated)}
	if e, _ := s.mounts.ByAccessor(v, a.Accessor); e != nil {
		out.MountPath, out.MountType = e.Mount.Path+"/", e.Mount.Type
	}
	return out
}

func (s *Store) readGroupAlias(_ context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.GroupAlias, error) {
	v := state.Whole(call.Tx).View
	table, err := s.Groups(v)
	if err != nil {
		return nil, err
	}
	g := table.find(byAliasID, call.Path)
	if g == nil {
		return nil, errNoAlias
	}
	return s.describeGroupAlias(v, g), nil
}

func (s *Store) listGroupAliases(_ context.Context, call *engine.Call, in *conclavev1.IdentityListRequest) (*conclavev1.IdentityList, error) {
	v := state.Whole(call.Tx).View
	return s.groupPage(call, in, byAliasID, in.After, func(g *group) string { return g.Alias.Id },
		func(g *group, _ *Table) *conclavev1.IdentityList_Info {
			a := s.describeGroupAlias(v, g)
			return &conclavev1.IdentityList_Info{Name: a.Name, Alias: &conclavev1.EntityAlias{
				CanonicalId: a.CanonicalId, Name: a.Name, MountAccessor: a.MountAccessor, MountPath: a.MountPath, MountType: a.MountType,
			}}
		})
}

func (s *Store) writeGroupAlias(ctx context.Context, call *engine.Call, in *conclavev1.WriteAliasRequest) (*conclavev1.WriteAliasResponse, error) {
	return s.changeGroupAlias(ctx, call, in, in.Id)
}

// namesGroupAlias includes the alias that a group has, because a second one would replace it.
func (s *Store) namesGroupAlias(call *engine.Call, input proto.Message) (bool, error) {
	in := input.(*conclavev1.WriteAliasRequest)
	table, err := s.Groups(state.Whole(call.Tx).View)
	if err != nil {
		return false, err
	}
	owner := table.find(byID, in.CanonicalId)
	return in.Id != "" || owner != nil && owner.Alias != nil, nil
}

func (s *Store) writeGroupAliasByID(ctx context.Context, call *engine.Call, in *conclavev1.WriteAliasRequest) (*conclavev1.WriteAliasResponse, error) {
	if in.Id != "" && in.Id != call.Path {
		return nil, errOtherID
	}
	return s.changeGroupAlias(ctx, call, in, call.Path)
}

// changeGroupAlias gives an external group its alias, or another one, or moves it to another group.
func (s *Store) changeGroupAlias(ctx context.Context, call *engine.Call, in *conclavev1.WriteAliasRequest, id string) (*conclavev1.WriteAliasResponse, error) {
	tx := state.Whole(call.Tx)
	table, err := s.groupsToChange(tx)
	if err != nil {
		return nil, err
	}
	from, to := table.find(byAliasID, id), table.find(byID, in.CanonicalId)
	switch {
	case id != "" && from == nil:
		return nil, errNoAlias
	case in.CanonicalId == "" && from != nil:
		to = from
	case in.CanonicalId == "":
		owner, now := state.NewID(), call.Now.Unix()
		to = &group{owner, 0, &peerv1.GroupRecord{Name: "group_" + owner, External: true, Created: now, Updated: now}}
	case to == nil:
		return nil, fault.New(fault.NotFound, "canonical_id must be the ID of an existing group")
	}
	if from == nil {
		from = to
	}
	if !to.External || from != to && to.Alias != nil {
		return nil, fault.New(fault.Precondition, "an external group can have only one alias, and an internal group cannot have any")
	}
	before := from.Alias
	if before == nil {
		before = &peerv1.GroupAliasRecord{Id: newID(ctx), Created: call.Now.Unix()}
	}
	set := &conclavev1.WriteAliasRequest{Name: before.Name, MountAccessor: before.Accessor}
	engine.Update(set, in)
	_, m := s.mounts.ByAccessor(tx.View, set.MountAccessor)
	if m == nil || set.Name == "" || engine.CheckLine("a name", set.Name, maxAlias) != nil {
		return nil, fault.New(fault.Invalid, "an alias needs a name and the mount_accessor of an auth method; see 'conclave read sys/auth'")
	}
	after := &peerv1.GroupAliasRecord{Id: before.Id, Accessor: m.Accessor, Name: groupName(m.Engine, set.Name), Created: before.Created, Updated: call.Now.Unix()}
	if other := table.find(byAlias, after.Accessor+"/"+after.Name); other != nil && other != from {
		return nil, fault.New(fault.AlreadyExists, "another group alias already has this name for this auth method")
	}
	change := access.Change{Gives: table.given(to), Speaks: slices.Concat(table.spoken(to), table.spoken(from))}
	if from.Alias != nil {
		change.Takes = table.given(from)
	}
	if err := s.access.Permit(ctx, tx, call.Now, change); err != nil {
		return nil, err
	}
	if from != to {
		if err := putGroupAlias(tx, from, nil); err != nil {
			return nil, err
		}
	}
	return &conclavev1.WriteAliasResponse{Id: after.Id, CanonicalId: to.id}, putGroupAlias(tx, to, after)
}

func putGroupAlias(tx *state.Tx, g *group, a *peerv1.GroupAliasRecord) error {
	record := proto.CloneOf(g.GroupRecord)
	record.Alias = a
	return state.Write(tx, groupsPrefix+g.id, record, 0)
}

func (s *Store) deleteGroupAlias(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.IdentityEmpty, error) {
	tx := state.Whole(call.Tx)
	table, err := s.groupsToChange(tx)
	if err != nil {
		return nil, err
	}
	g := table.find(byAliasID, call.Path)
	if g == nil {
		return nil, errNoAlias
	}
	if err := s.access.Permit(ctx, tx, call.Now, access.Change{Takes: table.given(g), Speaks: table.spoken(g)}); err != nil {
		return nil, err
	}
	return new(conclavev1.IdentityEmpty), putGroupAlias(tx, g, nil)
}
