package identity

import (
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
)

// Holder is an alias by which somebody has a group's policy: that of an enabled entity, or of an
// external group.
type Holder struct {
	// ID is that of the entity or the external group.
	ID             string
	External       bool
	Accessor, Name string
}

// PoliciesThrough returns the policies that depend on a stored entity or group, given the path of
// its record. Other records have none.
func (s *Store) PoliciesThrough(v *state.View, record string) ([]string, error) {
	if id, isEntity := strings.CutPrefix(record, EntitiesPrefix); isEntity {
		e, err := s.Find(v.Begin(false), id)
		return e.AllPolicies(), err
	}
	id, isGroup := strings.CutPrefix(record, groupsPrefix)
	if !isGroup {
		return nil, nil
	}
	table, err := s.Groups(v)
	if err != nil || table.find(byID, id) == nil {
		return nil, err
	}
	return table.given(table.find(byID, id)), nil
}

// HasHolder reports whether a group gives a policy to a holder that counts, directly or through its
// subgroups. It sees the changes of the transaction, which then depends on what it has read.
func (s *Store) HasHolder(tx *state.Tx, groupID, policy string, counts func(Holder) (bool, error)) (bool, error) {
	for ids, i := []string{groupID}, 0; i < len(ids); i++ {
		g, err := state.Read(tx, groupsPrefix+ids[i], new(peerv1.GroupRecord))
		if err != nil || i == 0 && !slices.Contains(g.Policies, policy) {
			return false, err
		}
		if found, err := s.hasDirectHolder(tx, ids[i], g, counts); found || err != nil {
			return found, err
		}
		for _, id := range g.Groups {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
	}
	return false, nil
}

func (s *Store) hasDirectHolder(tx *state.Tx, id string, g *peerv1.GroupRecord, counts func(Holder) (bool, error)) (bool, error) {
	if g.Alias != nil {
		return counts(Holder{ID: id, External: true, Accessor: g.Alias.Accessor, Name: g.Alias.Name})
	}
	for _, id := range storedMembers(g) {
		e, err := s.Find(tx, id)
		if err != nil {
			return false, err
		}
		if e == nil || e.Disabled {
			continue
		}
		for _, a := range e.Aliases {
			if found, err := counts(Holder{ID: e.ID, Accessor: a.Accessor, Name: a.Name}); found || err != nil {
				return found, err
			}
		}
	}
	return false, nil
}
