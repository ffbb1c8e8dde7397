package identity

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// engine answers below "identity/", at Vault's paths.
func (s *Store) engine() *engine.Engine {
	entities := []engine.Route{
		engine.Handle(engine.Write, "entity", "create or update an entity", s.writeEntity).InVault(writeInVault).Narrowed(entityAccess).Naming(namesEntity).
			Assigning(engine.Assignment{Field: "policies", Sudo: true}),
		engine.Handle(engine.Write, "entity/merge", "merge entities", s.mergeEntities).Assigning(engine.Assignment{Sudo: true}),
		engine.Handle(engine.Write, "entity/batch-delete", "delete entities and their aliases", s.deleteEntities).Freeing().InVault(engine.Vault{Missing: engine.Empty}),
		engine.Handle(engine.List, "entity/id", "list entities by ID", s.listEntities).Shaped(identitiesShape),
		engine.Handle(engine.Read, "entity/id/*", "read an entity", s.readEntity),
		engine.Handle(engine.Write, "entity/id/*", "update an entity", s.writeEntityByID).InVault(writeInVault).Narrowed(entityAccess).
			Assigning(engine.Assignment{Field: "policies", Sudo: true}),
		engine.Handle(engine.Delete, "entity/id/*", "delete an entity and its aliases", s.deleteEntity),
		engine.Handle(engine.List, "entity/name", "list entities by name", s.listEntityNames),
		engine.Handle(engine.Read, "entity/name/*", "read an entity", s.readEntityByName),
		engine.Handle(engine.Write, "entity/name/*", "create or update an entity", s.writeEntityByName).Narrowed(entityAccess).
			Assigning(engine.Assignment{Field: "policies", Sudo: true}),
		engine.Handle(engine.Delete, "entity/name/*", "delete an entity and its aliases", s.deleteEntityByName),
		engine.Handle(engine.Write, "lookup/entity", "look up an entity by name, ID or alias", s.lookupEntity).Accepts(schema.OneOf("name", "id", "alias_id", "alias_name")).InVault(engine.Vault{Missing: engine.Empty}).
			WithAccess(impact.Neutral),
		engine.Handle(engine.Read, "lookup/self", "read the caller's entity", s.lookupOwnEntity).InVault(engine.Vault{Missing: engine.Empty}),
	}
	return &engine.Engine{
		Type: "identity", Summary: "manages entities, aliases and groups across auth methods",
		Routes: engine.Administering(impact.Either, s.withSynonyms(slices.Concat(entities, s.aliasRoutes(), s.groupRoutes()))...),
	}
}

var (
	ErrNoEntity error = fault.New(fault.NotFound, "there is no such entity; see 'conclave list identity/entity/name'")
	errOtherID        = fault.New(fault.Invalid, "the ID in the path does not match the ID in the request")
)

// Named finds an entity by its name, "" when there is none.
func Named(tx *state.Tx, name string) (string, error) {
	return referred(tx, entityNamesPrefix+nameKey(name))
}

// spelledEntity finds an entity by its name as it is written. A path names only that, or a rule for
// the path could be evaded by another spelling.
func spelledEntity(tx *state.Tx, name string) (string, error) {
	id, err := Named(tx, name)
	if err != nil || id == "" {
		return "", err
	}
	record, err := state.Read(tx, EntitiesPrefix+id, new(peerv1.EntityRecord))
	if record.Name != name {
		return "", err
	}
	return id, err
}

func (s *Store) writeEntity(ctx context.Context, call *engine.Call, in *conclavev1.WriteEntityRequest) (*conclavev1.WriteEntityResponse, error) {
	return s.changeEntity(ctx, call, in, in.Id, in.Name)
}

func namesEntity(call *engine.Call, input proto.Message) (bool, error) {
	in := input.(*conclavev1.WriteEntityRequest)
	id, err := Named(state.Whole(call.Tx), in.Name)
	return in.Id != "" || id != "", err
}

func (s *Store) writeEntityByID(ctx context.Context, call *engine.Call, in *conclavev1.WriteEntityRequest) (*conclavev1.WriteEntityResponse, error) {
	if in.Id != "" && in.Id != call.Path {
		return nil, errOtherID
	}
	return s.changeEntity(ctx, call, in, call.Path, in.Name)
}

func (s *Store) writeEntityByName(ctx context.Context, call *engine.Call, in *conclavev1.WriteEntityRequest) (*conclavev1.WriteEntityResponse, error) {
	if in.Id != "" || in.Name != "" && in.Name != call.Path {
		return nil, fault.New(fault.Invalid, "the path sets the entity name; to rename the entity, write to identity/entity/id/ID")
	}
	return s.changeEntity(ctx, call, in, "", call.Path)
}

// entityAccess recognizes a request that does nothing but disable an entity.
func entityAccess(call *engine.Call, input proto.Message) impact.Access {
	in := input.(*conclavev1.WriteEntityRequest)
	renames := in.Name != "" && (in.Id != "" || call.Path != "" && call.Path != in.Name)
	if in.Disabled && !renames && len(in.Policies)+len(in.Metadata) == 0 && !slices.Contains(in.Given, "policies") && !slices.Contains(in.Given, "metadata") {
		return impact.Withdraws
	}
	return impact.Either
}

// changeEntity changes an entity that is found by its id or name. A name that is new makes an
// entity, and one beside an id renames it.
func (s *Store) changeEntity(ctx context.Context, call *engine.Call, in *conclavev1.WriteEntityRequest, id, name string) (*conclavev1.WriteEntityResponse, error) {
	tx := state.Whole(call.Tx)
	before, byID, err := new(peerv1.EntityRecord), id != "", error(nil)
	if !byID && name != "" {
		if id, err = spelledEntity(tx, name); err != nil {
			return nil, err
		}
	}
	if byID && mergedAway(call, id) {
		return nil, ErrNoEntity
	}
	if id != "" {
		if id, before, err = entity(tx, id); err != nil || id == "" {
			return nil, cmp.Or(err, ErrNoEntity)
		}
		if !byID {
			name = before.Name
		}
	} else {
		id = newID(ctx)
		before.Created = call.Now.Unix()
		name = cmp.Or(name, "entity_"+id)
	}
	set := &conclavev1.WriteEntityRequest{Metadata: before.Metadata, Policies: before.Policies, Disabled: before.Disabled}
	engine.Update(set, in)
	after := proto.CloneOf(before)
	after.Name, after.Metadata, after.Policies, after.Disabled = cmp.Or(name, before.Name), set.Metadata, access.Sorted(access.Lower(set.Policies)), set.Disabled
	if err := CheckNamed(after.Name, after.Metadata, after.Policies); err != nil {
		return nil, err
	}
	if err := rename(tx, entityNamesPrefix, id, before.Name, after.Name); err != nil {
		return nil, err
	}
	if err := s.access.Permit(ctx, tx, call.Now, entityChange(before, after)); err != nil {
		return nil, err
	}
	if err := s.warnOfLogins(call, after); err != nil {
		return nil, err
	}
	auditEntity(call, id, before, after)
	out := &conclavev1.WriteEntityResponse{Id: id, Name: after.Name, Aliases: s.describeAliases(tx.View, id, after)}
	return out, putEntity(tx, call.Now.Unix(), id, after)
}

func entityChange(before, after *peerv1.EntityRecord) access.Change {
	change := access.Change{
		Gives: access.Difference(after.Policies, before.Policies), Takes: access.Difference(before.Policies, after.Policies),
		Enables: before.Disabled && !after.Disabled,
	}
	if before.Name == "" {
		return change // nobody logs in as a new entity yet
	}
	if before.Name != after.Name {
		change.Speaks = append(change.Speaks, "identity.entity.name")
	}
	for _, key := range access.ChangedKeys(before.Metadata, after.Metadata) {
		change.Speaks = append(change.Speaks, "identity.entity.metadata."+key)
	}
	return change
}

func (s *Store) readEntity(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.Entity, error) {
	if mergedAway(call, call.Path) {
		return nil, ErrNoEntity
	}
	return s.entityAnswer(ctx, call, call.Path)
}

func (s *Store) readEntityByName(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.Entity, error) {
	tx := state.Whole(call.Tx)
	id, err := spelledEntity(tx, call.Path)
	if err != nil {
		return nil, err
	}
	return s.entityAnswer(ctx, call, id)
}

func (s *Store) lookupOwnEntity(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.Entity, error) {
	caller, tx := access.CallerOf(ctx), state.Whole(call.Tx)
	if caller.Entity == nil || caller.Namespace != tx.View.Namespace() {
		return nil, fault.New(fault.Precondition, "the caller has no entity in this namespace: only logins through an auth method have one")
	}
	e, err := s.Find(tx, caller.Entity.ID)
	if err != nil || e == nil {
		return nil, cmp.Or(err, ErrNoEntity)
	}
	return s.describeEntity(tx, e), nil
}

func (s *Store) lookupEntity(ctx context.Context, call *engine.Call, in *conclavev1.IdentityLookupRequest) (*conclavev1.Entity, error) {
	if mergedAway(call, in.Id) {
		return nil, ErrNoEntity
	}
	id, err := s.lookedUpEntity(state.Whole(call.Tx), in)
	if err != nil {
		return nil, err
	}
	return s.entityAnswer(ctx, call, id)
}

var errNoSelector = fault.New(fault.Invalid, "specify the entity by name, id, alias_id, or alias_name with alias_mount_accessor")

// lookedUpEntity returns the ID that a lookup selects, or "".
func (s *Store) lookedUpEntity(tx *state.Tx, in *conclavev1.IdentityLookupRequest) (string, error) {
	switch {
	case in.Id != "":
		return in.Id, nil
	case in.Name != "":
		return Named(tx, in.Name)
	case in.AliasId != "":
		return referred(tx, aliasIDsPrefix+in.AliasId)
	case in.AliasName != "" && in.AliasMountAccessor != "":
		return s.entityByAlias(tx, in.AliasMountAccessor, in.AliasName)
	}
	return "", errNoSelector
}

func (s *Store) entityAnswer(ctx context.Context, call *engine.Call, id string) (*conclavev1.Entity, error) {
	tx := state.Whole(call.Tx)
	e, err := s.Find(tx, id)
	if err != nil || e == nil {
		return nil, cmp.Or(err, ErrNoEntity)
	}
	for _, n := range e.namesakes {
		if access.CallerOf(ctx).May(policy.Read, access.CalledBy(ctx).From+"identity/entity/id/"+n.id, call.Now) {
			n.warn(call, id)
		}
	}
	return s.describeEntity(tx, e), nil
}

func (s *Store) describeEntity(tx *state.Tx, e *Entity) *conclavev1.Entity {
	out := &conclavev1.Entity{
		Id: e.ID, Name: e.Name, Metadata: e.Metadata, Policies: e.Policies, Disabled: e.EntityRecord.Disabled, MergedEntityIds: e.Merged,
		Aliases: s.describeAliases(tx.View, e.ID, e.EntityRecord), CreationTime: at(e.Created), LastUpdateTime: at(e.Updated),
	}
	for i, g := range e.groups {
		out.GroupIds = append(out.GroupIds, g.id)
		if i < e.direct {
			out.DirectGroupIds = append(out.DirectGroupIds, g.id)
		} else {
			out.InheritedGroupIds = append(out.InheritedGroupIds, g.id)
		}
	}
	return out
}

func at(unix int64) *timestamppb.Timestamp { return &timestamppb.Timestamp{Seconds: unix} }

func (s *Store) listEntities(_ context.Context, call *engine.Call, in *conclavev1.IdentityListRequest) (*conclavev1.IdentityList, error) {
	return s.entityPage(call, EntitiesPrefix, in.After, in.Limit)
}

func (s *Store) listEntityNames(_ context.Context, call *engine.Call, in *conclavev1.IdentityListRequest) (*conclavev1.IdentityList, error) {
	return s.entityPage(call, entityNamesPrefix, nameKey(in.After), in.Limit)
}

// entityPage lists entities by the records that begin with prefix: their own, or those that name
// them.
func (s *Store) entityPage(call *engine.Call, prefix, after string, limit uint32) (*conclavev1.IdentityList, error) {
	tx, out := state.Whole(call.Tx), &conclavev1.IdentityList{KeyInfo: map[string]*conclavev1.IdentityList_Info{}}
	for path, index := range page(tx, prefix, after, limit, out) {
		id := index.Owner
		if prefix == EntitiesPrefix {
			id = strings.TrimPrefix(path, prefix)
		}
		record, err := state.Read(tx, EntitiesPrefix+id, new(peerv1.EntityRecord))
		if err != nil {
			return nil, err
		}
		others, err := allNamesakes(tx, record)
		if err != nil {
			return nil, err
		}
		for _, n := range others {
			if id < n.id { // each pair once
				n.warn(call, id)
			}
		}
		key := id
		if prefix == entityNamesPrefix {
			key = record.Name
		}
		out.Keys = append(out.Keys, key)
		out.KeyInfo[key] = &conclavev1.IdentityList_Info{Name: record.Name, Aliases: s.describeAliases(tx.View, id, record)}
	}
	return out, nil
}

func (s *Store) deleteEntity(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.IdentityEmpty, error) {
	return s.dropEntities(ctx, call, call.Path)
}

func (s *Store) deleteEntityByName(ctx context.Context, call *engine.Call, _ *conclavev1.IdentityRequest) (*conclavev1.IdentityEmpty, error) {
	id, err := spelledEntity(state.Whole(call.Tx), call.Path)
	if err != nil {
		return nil, err
	}
	return s.dropEntities(ctx, call, id)
}

func (s *Store) deleteEntities(ctx context.Context, call *engine.Call, in *conclavev1.BatchDeleteEntitiesRequest) (*conclavev1.IdentityEmpty, error) {
	return s.dropEntities(ctx, call, access.Sorted(in.EntityIds)...)
}

var errTooMany = fault.New(fault.Invalid, "too many entities for one request; split the request")

// dropEntities deletes entities. Their tokens are dead from then on, because they look for them at
// each use.
func (s *Store) dropEntities(ctx context.Context, call *engine.Call, ids ...string) (*conclavev1.IdentityEmpty, error) {
	tx, changed := state.Whole(call.Tx), 0
	if len(ids) > state.MaxChanged { // also of those that are not there
		return nil, errTooMany
	}
	for _, id := range ids {
		e, err := s.Find(tx, id)
		if err != nil {
			return nil, err
		}
		if e == nil || mergedAway(call, id) {
			if len(ids) == 1 {
				return nil, ErrNoEntity
			}
			continue
		}
		if len(e.Aliases) > 0 { // who logs in again is somebody new
			if err := s.access.Permit(ctx, tx, call.Now, access.Change{Takes: e.AllPolicies(), Speaks: []string{"identity."}, Enables: e.Disabled}); err != nil {
				return nil, err
			}
		}
		if len(ids) == 1 {
			auditEntity(call, e.ID, e.EntityRecord, nil)
		}
		e.Delete(tx)
		if changed += 2 + 2*len(e.Aliases) + len(e.Merged); changed > state.MaxChanged {
			return nil, errTooMany
		}
	}
	return new(conclavev1.IdentityEmpty), nil
}
