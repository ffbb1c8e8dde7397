package identity

import (
	"slices"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
)

// Membership is what the direct members of a group have.
type Membership struct {
	// External says that an auth method decides who is a member.
	External bool
	// Groups are the group itself, and then all that contain it.
	Groups []GroupPolicies
}

// GroupPolicies is a group and its own policies.
type GroupPolicies struct {
	policy.Named
	Policies []string
}

func (t *Table) membershipOf(g *group) Membership {
	m := Membership{External: g.External}
	for _, up := range t.above([]*group{g}) {
		m.Groups = append(m.Groups, GroupPolicies{policy.Named{ID: up.id, Name: up.Name, Metadata: up.Metadata}, up.Policies})
	}
	return m
}

// Memberships returns the direct memberships of an entity.
func (t *Table) Memberships(e *access.Entity) (all []Membership) {
	for _, named := range e.Subject.Groups {
		g := t.find(byID, named.ID)
		has := func(id string) bool { return g.has(rawOf(id)) }
		if g.External || has(e.ID) || slices.ContainsFunc(e.Merged, has) {
			all = append(all, t.membershipOf(g))
		}
	}
	return all
}

// External returns the memberships that auth methods can confer.
func (t *Table) External() (all []Membership) {
	for g := range t.after(byID, "") {
		if g.Alias != nil {
			all = append(all, t.membershipOf(g))
		}
	}
	return all
}

// Has reports whether a group has exactly this name.
func (t *Table) Has(name string) bool { return t.spelled(name) != nil }

// Leave removes an entity from a group. Like the Detach functions, it authorizes nobody.
func (s *Store) Leave(tx *state.Tx, now time.Time, entityID, groupID string) error {
	id, record, err := entity(tx, entityID)
	if err != nil {
		return err
	}
	return s.editGroup(tx, now, groupID, func(g *peerv1.GroupRecord) {
		storeMembers(g, access.Difference(storedMembers(g), append(record.Merged, id)))
	})
}

// DetachFromGroup removes a policy from a group.
func (s *Store) DetachFromGroup(tx *state.Tx, now time.Time, id, name string) error {
	return s.editGroup(tx, now, id, func(g *peerv1.GroupRecord) { g.Policies = access.Difference(g.Policies, []string{name}) })
}

// DetachFromEntity removes a policy from an entity.
func DetachFromEntity(tx *state.Tx, now time.Time, id, name string) error {
	id, record, err := entity(tx, id)
	if err != nil || id == "" {
		return err
	}
	record.Policies = access.Difference(record.Policies, []string{name})
	return putEntity(tx, now.Unix(), id, record)
}

func (s *Store) editGroup(tx *state.Tx, now time.Time, id string, edit func(*peerv1.GroupRecord)) error {
	if _, err := s.groupsToChange(tx); err != nil {
		return err
	}
	record, err := state.Read(tx, groupsPrefix+id, new(peerv1.GroupRecord))
	if err != nil || record.Name == "" {
		return err
	}
	edit(record)
	record.Updated = now.Unix()
	return state.Write(tx, groupsPrefix+id, record, 0)
}
