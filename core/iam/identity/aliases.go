package identity

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *Store) aliasRoutes() []engine.Route {
	return []engine.Route{
		engine.Handle(engine.Write, "entity-alias", "create an entity alias", s.writeAlias).InVault(writeInVault).Naming(s.namesAlias).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.List, "entity-alias/id", "list aliases", s.listAliases),
		engine.Handle(engine.Read, "entity-alias/id/*", "read an alias", s.readAlias).Shaped(aliasShape),
		engine.Handle(engine.Write, "entity-alias/id/*", "update an alias", s.writeAliasByID).InVault(writeInVault).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.Delete, "entity-alias/id/*", "delete an alias", s.deleteAlias),
	}
}

var errNoAlias error = fault.New(fault.NotFound, "there is no such alias; list an entity's aliases with 'conclave read identity/entity/name/NAME'")

// aliasName puts a name in the form that counts for the auth method with an accessor.
func (s *Store) aliasName(v *state.View, accessor, name string) (string, error) {
	_, m := s.mounts.ByAccessor(v, accessor)
	if m == nil {
		return "", fault.New(fault.Invalid, "no auth method has this accessor; see 'conclave read sys/auth'")
	}
	return aliasName(m.Engine, name)
}

// entityByAlias finds the entity that an auth method knows by a name, "" when there is none.
func (s *Store) entityByAlias(tx *state.Tx, accessor, name string) (string, error) {
	name, err := s.aliasName(tx.View, accessor, name)
	if err != nil {
		return "", err
	}
	others, err := namesakes(tx, accessor, name)
	if err != nil {
		return "", err
	}
	return ownerOf(tx, accessor, name, others)
}

func (s *Store) describeAliases(v *state.View, id string, r *peerv1.EntityRecord) (all []*conclavev1.EntityAlias) {
	for _, a := range r.Aliases {
		out := &conclavev1.EntityAlias{
			Id: a.Id, CanonicalId: id, Name: a.Name, MountAccessor: a.Accessor, Metadata: a.Metadata, CustomMetadata: a.CustomMetadata,
			CreationTime: at(a.Created), LastUpdateTime: at(a.Updated),
		}
		if e, _ := s.mounts.ByAccessor(v, a.Accessor); e != nil {
			out.MountPath, out.MountType = e.Mount.Path+"/", e.Mount.Type
		}
		all = append(all, out)
	}
	return all
}

// AliasCreators returns the lineage of the caller that attached an entity's alias for a method.
func AliasCreators(tx *state.Tx, id, accessor string) ([]string, error) {
	_, record, err := entity(tx, id)
	if err != nil {
		return nil, err
	}
	return aliasOf(record, accessor).GetCreators(), nil
}

func dropAlias(tx *state.Tx, a *peerv1.AliasRecord) {
	tx.Delete(aliasesPrefix + a.Accessor + "/" + a.Name)
	tx.Delete(aliasIDsPrefix + a.Id)
}

// aliasBy finds an alias and its entity by the alias's id. It returns nil when there is none.
func (s *Store) aliasBy(tx *state.Tx, id string) (*Entity, *peerv1.AliasRecord, error) {
	owner, err := referred(tx, aliasIDsPrefix+id)
	if err != nil || owner == "" {
		return nil, nil, err
	}
	e, err := s.Find(tx, owner)
	if err != nil || e == nil {
		return nil, nil, err
	}
	i := slices.IndexFunc(e.Aliases, func(a *peerv1.AliasRecord) bool { return a.Id == id })
	if i < 0 {
		return nil, nil, nil
	}
	return e, e.Aliases[i], nil
}

func (s *Store) readAlias(_ context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.EntityAlias, error) {
	return s.aliasAnswer(state.Whole(call.Tx), call.Path)
}

func (s *Store) aliasAnswer(tx *state.Tx, id string) (*conclavev1.EntityAlias, error) {
	e, a, err := s.aliasBy(tx, id)
	if err != nil || e == nil {
		return nil, cmp.Or(err, errNoAlias)
	}
	return s.describeAliases(tx.View, e.ID, &peerv1.EntityRecord{Aliases: []*peerv1.AliasRecord{a}})[0], nil
}

func (s *Store) listAliases(_ context.Context, call *engine.Call, in *conclavev1.IdentityListRequest) (*conclavev1.IdentityList, error) {
	tx, out := state.Whole(call.Tx), &conclavev1.IdentityList{KeyInfo: map[string]*conclavev1.IdentityList_Info{}}
	for path := range page(tx, aliasIDsPrefix, in.After, in.Limit, out) {
		id := strings.TrimPrefix(path, aliasIDsPrefix)
		alias, err := s.aliasAnswer(tx, id)
		if err != nil {
			return nil, err
		}
		out.Keys = append(out.Keys, id)
		out.KeyInfo[id] = &conclavev1.IdentityList_Info{Name: alias.Name, Alias: alias}
	}
	return out, nil
}

func (s *Store) deleteAlias(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.IdentityEmpty, error) {
	tx := state.Whole(call.Tx)
	e, a, err := s.aliasBy(tx, call.Path)
	if err != nil || e == nil {
		return nil, cmp.Or(err, errNoAlias)
	}
	if err := s.access.Permit(ctx, tx, call.Now, access.Change{Takes: e.AllPolicies(), Speaks: []string{"identity."}, Enables: e.Disabled}); err != nil {
		return nil, err
	}
	dropAlias(tx, a)
	return new(conclavev1.IdentityEmpty), putEntity(tx, call.Now.Unix(), e.ID, withoutAlias(e.EntityRecord, a))
}

func withoutAlias(r *peerv1.EntityRecord, gone *peerv1.AliasRecord) *peerv1.EntityRecord {
	r = proto.CloneOf(r)
	r.Aliases = slices.DeleteFunc(r.Aliases, func(a *peerv1.AliasRecord) bool { return a.Id == gone.Id })
	return r
}

func (s *Store) writeAlias(ctx context.Context, call *engine.Call, in *conclavev1.WriteAliasRequest) (*conclavev1.WriteAliasResponse, error) {
	if in.Id != "" {
		return s.changeAlias(ctx, call, in, in.Id)
	}
	if in.Name == "" || in.MountAccessor == "" {
		return nil, fault.New(fault.Invalid, "an alias needs a name and a mount_accessor")
	}
	tx := state.Whole(call.Tx)
	owner, err := s.entityByAlias(tx, in.MountAccessor, in.Name)
	if err != nil {
		return nil, err
	}
	if owner == "" {
		return s.changeAlias(ctx, call, in, "")
	}
	e, err := s.Find(tx, owner)
	if err != nil || e == nil {
		return nil, cmp.Or(err, errNoAlias)
	}
	alias := aliasOf(e.EntityRecord, in.MountAccessor)
	if alias != nil {
		in.Name = alias.Name // in its own spelling
	}
	return s.changeAlias(ctx, call, in, alias.GetId())
}

func (s *Store) namesAlias(call *engine.Call, input proto.Message) (bool, error) {
	in := input.(*conclavev1.WriteAliasRequest)
	if in.Id != "" {
		return true, nil
	}
	owner, err := s.entityByAlias(state.Whole(call.Tx), in.MountAccessor, in.Name)
	return owner != "", err
}

func (s *Store) writeAliasByID(ctx context.Context, call *engine.Call, in *conclavev1.WriteAliasRequest) (*conclavev1.WriteAliasResponse, error) {
	if in.Id != "" && in.Id != call.Path {
		return nil, errOtherID
	}
	return s.changeAlias(ctx, call, in, call.Path)
}

// changeAlias changes an alias, or makes one when there is no id. Who logs in by its name is its
// entity from then on.
func (s *Store) changeAlias(ctx context.Context, call *engine.Call, in *conclavev1.WriteAliasRequest, id string) (*conclavev1.WriteAliasResponse, error) {
	tx := state.Whole(call.Tx)
	var from *Entity
	before := &peerv1.AliasRecord{Created: call.Now.Unix()}
	if id == "" {
		before.Id = newID(ctx)
	} else {
		var err error
		if from, before, err = s.aliasBy(tx, id); err != nil || from == nil {
			return nil, cmp.Or(err, errNoAlias)
		}
	}
	set := &conclavev1.WriteAliasRequest{Name: before.Name, MountAccessor: before.Accessor, CustomMetadata: before.CustomMetadata}
	if from != nil {
		set.CanonicalId = from.ID
	}
	engine.Update(set, in)
	name, err := s.aliasName(tx.View, set.MountAccessor, set.Name)
	if err == nil {
		err = CheckMetadata(set.CustomMetadata)
	}
	if err != nil {
		return nil, err
	}
	to := from
	if set.CanonicalId != "" {
		to, err = s.Find(tx, set.CanonicalId)
	} else if from == nil {
		to, err = newOwner(call)
	}
	if err != nil || to == nil {
		return nil, fault.Wrap(err, fault.NotFound, "canonical_id must be the ID of an existing entity")
	}
	after := proto.CloneOf(before)
	after.Accessor, after.Name, after.CustomMetadata, after.Updated = set.MountAccessor, name, set.CustomMetadata, call.Now.Unix()
	moved := from == nil || from.ID != to.ID || before.Accessor != after.Accessor || before.Name != after.Name
	if moved {
		after.Creators = access.CallerOf(ctx).Lineage()
	}
	if err := s.access.Permit(ctx, tx, call.Now, aliasChange(from, to, before, after)); err != nil {
		return nil, err
	}
	out := &conclavev1.WriteAliasResponse{Id: after.Id, CanonicalId: to.ID}
	if call.VaultAPI && !moved && maps.Equal(before.CustomMetadata, after.CustomMetadata) {
		out.Reset() // see writeInVault
	}
	return out, moveAlias(tx, from, to, before, after)
}

// newOwner returns a new entity for an alias without a canonical_id. moveAlias stores it.
func newOwner(call *engine.Call) (*Entity, error) {
	id := state.NewID()
	e := &Entity{ID: id, EntityRecord: &peerv1.EntityRecord{Name: "entity_" + id, Created: call.Now.Unix()}}
	return e, rename(state.Whole(call.Tx), entityNamesPrefix, id, "", e.Name)
}

func aliasChange(from, to *Entity, before, after *peerv1.AliasRecord) (change access.Change) {
	if from != nil && from.ID == to.ID && before.Accessor == after.Accessor && before.Name == after.Name {
		for _, key := range access.ChangedKeys(before.CustomMetadata, after.CustomMetadata) {
			change.Speaks = append(change.Speaks, "identity.entity.aliases."+after.Accessor+".custom_metadata."+key)
		}
		return change
	}
	return access.Change{Gives: to.AllPolicies(), Takes: from.AllPolicies(), Speaks: []string{"identity."}, Enables: from != nil && from.Disabled}
}

// moveAlias takes an alias from one entity, if it had one, and gives it to another or the same.
func moveAlias(tx *state.Tx, from, to *Entity, before, after *peerv1.AliasRecord) error {
	target := to.EntityRecord
	if from != nil {
		rest := withoutAlias(from.EntityRecord, before)
		dropAlias(tx, before)
		if from.ID == to.ID {
			target = rest
		} else if err := putEntity(tx, after.Updated, from.ID, rest); err != nil {
			return err
		}
	}
	if before.Accessor != after.Accessor || before.Name != after.Name {
		others, err := namesakes(tx, after.Accessor, after.Name)
		if err != nil {
			return err
		}
		if taken, err := ownerOf(tx, after.Accessor, after.Name, others); err != nil || taken != "" {
			return fault.Wrap(err, fault.AlreadyExists, "an alias with this name already exists")
		}
		after.Metadata, after.Groups, after.Heard, after.CaseSensitive = nil, nil, 0, false // was said of another caller
		if err := claimSpellings(tx, after.Updated, after.Accessor, after.Name); err != nil {
			return err
		}
	}
	if aliasOf(target, after.Accessor) != nil {
		return fault.New(fault.Precondition, "the entity already has an alias for this auth method")
	}
	target = proto.CloneOf(target)
	target.Aliases = append(target.Aliases, after)
	referAlias(tx, to.ID, after)
	refer(tx, aliasIDsPrefix+after.Id, to.ID)
	return putEntity(tx, after.Updated, to.ID, target)
}
