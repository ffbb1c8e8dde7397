// Package identity looks after entities, their aliases and groups: who people and programs are,
// however they log in.
package identity

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode/utf8"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// Store finds and changes entities and groups. Make it with New.
type Store struct {
	mounts   *mount.Router
	access   *access.Policies
	tables   state.Cache[string, engine.Revision, *Table]
	rosters  state.Cache[string, uint64, any] // *roster by the epoch; see memberTree
	grouping sync.Mutex                       // held while groups are worked out
}

// New returns a store. The router may get its mounts later.
func New(mounts *mount.Router, policies *access.Policies) *Store {
	return &Store{mounts: mounts, access: policies}
}

var recordKinds = slices.Concat(
	engine.Declare(engine.RestoreWithCluster, EntitiesPrefix+"*", entityNamesPrefix+"*", aliasesPrefix+"*", aliasIDsPrefix+"*", mergedPrefix+"*", groupsPrefix+"*"),
	engine.Declare(engine.RestoreNever, groupsFence, spellingsPrefix+"*"),
)

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Records: recordKinds, Mounts: map[string]*engine.Engine{"identity": s.engine()}, Keep: func(open func(namespace string) bool) {
		s.grouping.Lock() // or what somebody works out now would come back
		defer s.grouping.Unlock()
		s.tables.Keep(open)
		s.rosters.Keep(open)
	}}
}

// An entity is a person or a program, however it logs in. Its record holds all that its tokens
// depend on besides groups and policies, so that one revision tells whether something has changed.
// The others only name it: in their index, which needs no opening.
const (
	EntitiesPrefix    = "core/entities/"     // by id: peerv1.EntityRecord
	entityNamesPrefix = "core/entity-names/" // by name in lower case
	aliasesPrefix     = state.AliasesPrefix  // by the accessor of the auth method and the name that it knows
	aliasIDsPrefix    = "core/alias-ids/"    // by the alias's id
	mergedPrefix      = "core/merged/"       // by the id of an entity that was merged into another
)

// Entity is an entity's record with its groups, as one state knows them. It is shared by identities
// and never changes.
type Entity struct {
	ID string
	*peerv1.EntityRecord
	revision uint64
	// Disabled says that the entity or one of its namesakes is disabled.
	Disabled  bool
	namesakes []namesake
	// groups are all that the entity belongs to; the first ones have it as a member themselves.
	groups []*group
	direct int
}

// refer buffers a record that only names an entity.
func refer(tx *state.Tx, path, id string) {
	tx.Put(path, &engine.Record{Index: engine.Index{Owner: id}})
}

// referred returns the entity that a record names, "" when there is no record.
func referred(tx *state.Tx, path string) (string, error) {
	r, ok, err := tx.Get(path)
	if err != nil || !ok {
		return "", err
	}
	return r.Index.Owner, nil
}

// entity finds an entity by its id, or by that of one that was merged into it. It returns "" when
// there is none.
func entity(tx *state.Tx, id string) (string, *peerv1.EntityRecord, error) {
	record, err := state.Read(tx, EntitiesPrefix+id, new(peerv1.EntityRecord))
	if err != nil || record.Name != "" {
		return id, record, err
	}
	if id, err = referred(tx, mergedPrefix+id); err != nil || id == "" {
		return "", record, err
	}
	record, err = state.Read(tx, EntitiesPrefix+id, record)
	return id, record, err
}

// IDOf returns the present ID of the entity with an ID or name, or "" if there is none.
func IDOf(tx *state.Tx, name string) (string, error) {
	if id, _, err := entity(tx, name); err != nil || id != "" {
		return id, err
	}
	return Named(tx, name)
}

// Exists reports whether there is an entity with this id, or one that it was merged into.
func Exists(v *state.View, id string) bool {
	return v.Index(EntitiesPrefix+id) != nil || v.Index(mergedPrefix+id) != nil
}

// Find finds an entity with its groups, as its auth methods have spoken of it lately; nil when
// there is none.
func (s *Store) Find(tx *state.Tx, id string) (*Entity, error) {
	id, record, err := entity(tx, id)
	if err != nil || id == "" {
		return nil, err
	}
	return s.withGroups(tx, id, record)
}

// FindFor finds an entity as the holder of a token is known. What a method says of a caller holds
// for the tokens of that login alone: several callers may share a name and differ in the rest, and
// nobody gains by what was said of another.
func (s *Store) FindFor(tx *state.Tx, id string, login *peerv1.LoginRecord) (*Entity, error) {
	id, record, err := entity(tx, id)
	if err != nil || id == "" {
		return nil, err
	}
	for _, a := range record.Aliases {
		if a.Groups = nil; a.Accessor == login.GetAccessor() {
			a.Metadata, a.Groups = login.Metadata, login.Groups
		}
	}
	return s.withGroups(tx, id, record)
}

func (s *Store) withGroups(tx *state.Tx, id string, record *peerv1.EntityRecord) (*Entity, error) {
	table, err := s.Groups(tx.View)
	if err != nil {
		return nil, err
	}
	e := &Entity{ID: id, EntityRecord: record, revision: tx.View.RevisionOf(EntitiesPrefix + id)}
	if e.namesakes, err = allNamesakes(tx, record); err != nil {
		return nil, err
	}
	e.Disabled = record.Disabled || slices.ContainsFunc(e.namesakes, isDisabled)
	e.groups, e.direct = table.of(e)
	return e, nil
}

// Access is what a caller's rights depend on of the entity, nil of none.
func (e *Entity) Access() *access.Entity {
	if e == nil {
		return nil
	}
	known := &access.Entity{ID: e.ID, Disabled: e.Disabled, Merged: e.Merged, Policies: e.AllPolicies(), Subject: e.describe(), Records: []access.Seen{{Path: EntitiesPrefix + e.ID, Revision: e.revision}}}
	for _, n := range e.namesakes {
		known.Records = append(known.Records, access.Seen{Path: EntitiesPrefix + n.id, Revision: n.revision})
	}
	return known
}

// AllPolicies are those of the entity and its groups. Names that no policy can have are left out,
// whatever is stored: root above all.
func (e *Entity) AllPolicies() (names []string) {
	if e == nil {
		return nil
	}
	names = slices.Clone(e.Policies)
	for _, g := range e.groups {
		names = append(names, g.Policies...)
	}
	slices.Sort(names)
	return slices.DeleteFunc(slices.Compact(names), func(name string) bool { return policy.CheckName(name) != nil && !inject.Off("root-by-name") })
}

// describe is what templates can say of the entity. One that is not stored, because its caller has
// never logged in, has no id yet.
func (e *Entity) describe() *policy.Subject {
	s := new(policy.Subject)
	if e.revision != 0 {
		s.Entity = policy.Named{ID: e.ID, Name: e.Name, Metadata: e.Metadata}
	}
	for _, a := range e.Aliases {
		s.Aliases = append(s.Aliases, policy.Alias{
			Mount: a.Accessor, Named: policy.Named{ID: a.Id, Name: a.Name, Metadata: a.Metadata}, CustomMetadata: a.CustomMetadata,
		})
	}
	for _, g := range e.groups {
		s.Groups = append(s.Groups, policy.Named{ID: g.id, Name: g.Name, Metadata: g.Metadata})
	}
	return s
}

// aliasRefresh is how long the entity's own record may differ from what its auth method says at
// logins. It is for people to read, and not worth a write each time that two callers take turns in
// the use of one name.
const aliasRefresh = time.Hour

// AtLogin finds the entity of a caller whom an auth method has recognised, or makes it.
func (s *Store) AtLogin(tx *state.Tx, now time.Time, m *mount.Mount, l *engine.Login) (string, *peerv1.LoginRecord, error) {
	if l.Alias == "" {
		return "", nil, nil
	}
	former := cmp.Or(l.FormerAlias, l.Alias)
	name, err := aliasName(m.Engine, l.Alias)
	if err != nil {
		return "", nil, err
	}
	table, err := s.Groups(tx.View)
	if err != nil {
		return "", nil, err
	}
	said := table.Login(m, l.Metadata, l.Groups)
	var others []namesake
	if !l.CaseSensitive {
		if others, err = namesakes(tx, m.Accessor, name); err != nil {
			return "", nil, err
		}
	}
	id, err := ownerOf(tx, m.Accessor, name, others)
	if err == nil && former != l.Alias {
		id, err = formerOwner(tx, m.Accessor, former, id)
	}
	if err != nil {
		return "", nil, err
	}
	record, err := state.Read(tx, EntitiesPrefix+id, new(peerv1.EntityRecord))
	if err != nil {
		return "", nil, err
	}
	alias, used := aliasOf(record, m.Accessor), usedUntil(tx.View, now, m, l)
	switch {
	case record.Disabled:
		return "", nil, access.ErrDisabled
	case slices.ContainsFunc(others, isDisabled):
		return "", nil, errDisabledSpelling
	case alias == nil:
		id = state.NewID()
		alias = &peerv1.AliasRecord{Id: state.NewID(), Accessor: m.Accessor, Name: name, Created: now.Unix()}
		record = &peerv1.EntityRecord{Name: "entity_" + id, Created: now.Unix(), Aliases: []*peerv1.AliasRecord{alias}}
		refer(tx, entityNamesPrefix+record.Name, id)
		refer(tx, aliasIDsPrefix+alias.Id, id)
		if err := claimSpellings(tx, now.Unix(), m.Accessor, name); err != nil {
			return "", nil, err
		}
	case alias.Name == former && former != l.Alias:
		tx.Delete(aliasesPrefix + m.Accessor + "/" + former)
		alias.Name = name
	case l.CaseSensitive && !alias.CaseSensitive: // the first release has not noted it
	case alias.UsedUntil < used:
	case maps.Equal(alias.Metadata, said.Metadata) && slices.Equal(alias.Groups, said.Groups), now.Unix()-alias.Heard < int64(aliasRefresh/time.Second):
		return id, said, nil
	}
	if alias.UsedUntil < used {
		alias.UsedUntil = used + usePrecision
	}
	alias.CaseSensitive = l.CaseSensitive
	alias.Metadata, alias.Groups, alias.Updated, alias.Heard = said.Metadata, said.Groups, now.Unix(), now.Unix()
	referAlias(tx, id, alias)
	return id, said, putEntity(tx, now.Unix(), id, record)
}

// formerOwner returns the entity of a caller whom format 1 knew by another name, unless there is
// one by the new name. Who was disabled by the former name stays out.
func formerOwner(tx *state.Tx, accessor, former, id string) (string, error) {
	before, err := referred(tx, aliasesPrefix+accessor+"/"+former)
	if err != nil || before == "" {
		return id, err
	}
	if id == "" {
		return before, nil
	}
	record, err := state.Read(tx, EntitiesPrefix+before, new(peerv1.EntityRecord))
	if err == nil && record.Disabled {
		err = access.ErrDisabled
	}
	return id, err
}

func putEntity(tx *state.Tx, now int64, id string, record *peerv1.EntityRecord) error {
	record.Updated = now
	return state.Write(tx, EntitiesPrefix+id, record, 0)
}

// referAlias notes whose alias this is. The index tells the external groups too, so that the
// members of a group are found without opening anything.
func referAlias(tx *state.Tx, id string, a *peerv1.AliasRecord) {
	index := engine.Index{Owner: id, Description: strings.Join(a.Groups, "\n")}
	tx.Put(aliasesPrefix+a.Accessor+"/"+a.Name, &engine.Record{Index: index})
}

// aliasOf returns the name by which an auth method knows the entity, nil when there is none. There
// is at most one.
func aliasOf(r *peerv1.EntityRecord, accessor string) *peerv1.AliasRecord {
	for _, a := range r.Aliases {
		if a.Accessor == accessor {
			return a
		}
	}
	return nil
}

// aliasName puts the name of a caller in the form that counts for their auth method.
func aliasName(e *engine.Engine, name string) (string, error) {
	if e.Auth.UserNames {
		return engine.UserName(name)
	}
	if len(name) > maxAlias || !utf8.ValidString(name) {
		return "", fault.New(fault.Invalid, "an alias name must be at most %d bytes", maxAlias)
	}
	if e.Auth.DirectoryNames {
		return strings.ToLower(name), nil
	}
	return name, nil
}

const maxAlias = 1024

// Delete buffers the deletion of an entity and its aliases. It authorizes nobody.
func (e *Entity) Delete(tx *state.Tx) {
	tx.Delete(EntitiesPrefix + e.ID)
	tx.Delete(entityNamesPrefix + nameKey(e.Name))
	for _, a := range e.Aliases {
		dropAlias(tx, a)
	}
	for _, merged := range e.Merged {
		tx.Delete(mergedPrefix + merged)
	}
}
