package identity

import (
	"cmp"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// This file serves features that manage groups for their callers. Nothing in it authorizes anybody.

// Group is a stored group. Its record is shared, and must not be changed.
type Group struct {
	ID string
	*peerv1.GroupRecord
	// Nested says that another group contains it.
	Nested bool
	// Given are the policies of its members, and Templates those that depend on the membership.
	Given, Templates []string
}

// Group returns the group with an ID, or nil.
func (t *Table) Group(id string) *Group {
	g := t.find(byID, id)
	if g == nil {
		return nil
	}
	return &Group{id, g.GroupRecord, len(t.parents(id)) > 0, t.given(g), t.spoken(g)}
}

// Members returns the entities that belong to the group itself.
func (g *Group) Members(v *state.View) []string {
	return (&group{GroupRecord: g.GroupRecord}).members(v)
}

// Aliased returns the ID of the external group for a group of an auth method, or "".
func (t *Table) Aliased(m *mount.Mount, name string) string {
	if g := t.find(byAlias, m.Accessor+"/"+groupName(m.Engine, name)); g != nil {
		return g.id
	}
	return ""
}

// GuardedGroups returns all groups. The transaction commits only if none has changed.
func (s *Store) GuardedGroups(tx *state.Tx) (*Table, error) {
	tx.Guard(groupsFence)
	return s.Groups(tx.View)
}

// PutGroup sets the name and the only policy of an internal group, which it creates if necessary.
func (s *Store) PutGroup(tx *state.Tx, now time.Time, id, name, policyName string) error {
	record, err := state.Read(tx, groupsPrefix+id, new(peerv1.GroupRecord))
	if err != nil {
		return err
	}
	record.Name, record.Policies = name, []string{policyName}
	return s.putGroup(tx, now, id, record)
}

// AddExternalGroup creates a group without policies for a group of an auth method. The caller does
// not choose its name, which an approval rule or a template could refer to.
func (s *Store) AddExternalGroup(tx *state.Tx, now time.Time, m *mount.Mount, name string) (string, error) {
	id := state.NewID()
	alias := &peerv1.GroupAliasRecord{Id: state.NewID(), Accessor: m.Accessor, Name: groupName(m.Engine, name), Created: now.Unix(), Updated: now.Unix()}
	return id, s.putGroup(tx, now, id, &peerv1.GroupRecord{Name: "group_" + id, External: true, Alias: alias})
}

func (s *Store) putGroup(tx *state.Tx, now time.Time, id string, record *peerv1.GroupRecord) error {
	table, err := s.groupsToChange(tx)
	if err != nil {
		return err
	}
	if err := table.check(&group{id: id, GroupRecord: record}); err != nil {
		return err
	}
	record.Created, record.Updated = cmp.Or(record.Created, now.Unix()), now.Unix()
	return state.Write(tx, groupsPrefix+id, record, 0)
}

// DeleteGroup deletes a group, and removes it from those that contain it.
func (s *Store) DeleteGroup(tx *state.Tx, now time.Time, id string) error {
	table, err := s.groupsToChange(tx)
	if err != nil {
		return err
	}
	tx.Delete(groupsPrefix + id)
	for _, parent := range table.parents(id) {
		if err := s.Unnest(tx, now, id, parent.id); err != nil {
			return err
		}
	}
	return nil
}

// Join adds an entity to an internal group.
func (s *Store) Join(tx *state.Tx, now time.Time, entityID, groupID string) error {
	var full error
	err := s.editGroup(tx, now, groupID, func(g *peerv1.GroupRecord) {
		ids := access.Sorted(append(storedMembers(g), entityID))
		if len(ids) > maxMembers {
			full = fault.New(fault.Exhausted, "a group can have at most %d member entities; use subgroups", maxMembers)
		}
		storeMembers(g, ids)
	})
	return cmp.Or(err, full)
}

// Nest adds an external group to an internal one, which cannot form a cycle.
func (s *Store) Nest(tx *state.Tx, now time.Time, externalID, groupID string) error {
	return s.editGroup(tx, now, groupID, func(g *peerv1.GroupRecord) { g.Groups = access.Sorted(append(g.Groups, externalID)) })
}

// Unnest removes a group from another.
func (s *Store) Unnest(tx *state.Tx, now time.Time, memberID, groupID string) error {
	return s.editGroup(tx, now, groupID, func(g *peerv1.GroupRecord) { g.Groups = access.Difference(g.Groups, []string{memberID}) })
}

// Reserve creates the entity that the first login of a name would create. ByAlias must have found
// none in the same transaction.
func Reserve(tx *state.Tx, now time.Time, m *mount.Mount, name string) (string, error) {
	return reserve(tx, now, m, name, "")
}

// ReserveNamed is Reserve, but names the entity after the login, unless that name is taken or
// invalid. Policy templates can use the name, so the caller must be allowed to choose it.
func ReserveNamed(tx *state.Tx, now time.Time, m *mount.Mount, name string) (string, error) {
	taken, err := IDOf(tx, name)
	if err != nil {
		return "", err
	}
	if taken != "" || CheckNamed(name, nil, nil) != nil {
		return Reserve(tx, now, m, name)
	}
	return reserve(tx, now, m, name, name)
}

func reserve(tx *state.Tx, now time.Time, m *mount.Mount, name, entityName string) (string, error) {
	name, err := aliasName(m.Engine, name)
	if err != nil {
		return "", err
	}
	id := state.NewID()
	alias := &peerv1.AliasRecord{Id: state.NewID(), Accessor: m.Accessor, Name: name, Created: now.Unix(), Updated: now.Unix()}
	record := &peerv1.EntityRecord{Name: cmp.Or(entityName, "entity_"+id), Created: now.Unix(), Aliases: []*peerv1.AliasRecord{alias}}
	refer(tx, entityNamesPrefix+nameKey(record.Name), id)
	refer(tx, aliasIDsPrefix+alias.Id, id)
	referAlias(tx, id, alias)
	return id, cmp.Or(claimSpellings(tx, now.Unix(), m.Accessor, name), putEntity(tx, now.Unix(), id, record))
}

// Disable buffers the disabling of an entity.
func (e *Entity) Disable(tx *state.Tx, now time.Time) error {
	record := proto.CloneOf(e.EntityRecord)
	record.Disabled = true
	return putEntity(tx, now.Unix(), e.ID, record)
}
