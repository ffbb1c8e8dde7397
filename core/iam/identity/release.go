package identity

import (
	"cmp"
	"slices"
	"strings"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/teams"
	"github.com/conclave-secrets/conclave/engine"
)

// ReleaseAliases follows a change in an auth method, and reports whether it has removed an alias.
// It removes that of a deleted user, so the next user with the name gets a new entity.
//
// Releases up to 0.7.0 kept such an alias, so it is also removed when its name is taken again. An
// alias that was prepared for a future user stays. It has had no login, and is newer than
// revokedAt, which returns the position at which the tokens of a record were last revoked.
func (s *Store) ReleaseAliases(call *engine.Call, m *mount.Mount, revokedAt func(record string) uint64) (released bool, err error) {
	roles, tx := m.Engine.Auth.Roles, state.Whole(call.Tx)
	if roles == nil || !roles.OwnsAlias {
		return false, nil
	}
	var records []string
	for key := range tx.Written() {
		if strings.HasPrefix(key.Path, m.Prefix+roles.Prefix) {
			records = append(records, key.Path)
		}
	}
	for _, record := range records {
		before, err := ownAlias(tx.View.Begin(false), m, record)
		after, failure := ownAlias(tx, m, record)
		if err := cmp.Or(err, failure); err != nil {
			return false, err
		}
		if before == after {
			continue
		}
		name := cmp.Or(after, before)
		e, err := s.findByAlias(tx, m, name)
		if err != nil {
			return false, err
		}
		if e == nil {
			continue
		}
		a := aliasOf(e.EntityRecord, m.Accessor)
		isPrepared := a.Heard == 0 && revokedAt(record) <= tx.View.PositionOf(aliasesPrefix+a.Accessor+"/"+a.Name)
		if after != "" && isPrepared {
			continue
		}
		if err := s.release(call, e, m.Accessor); err != nil {
			return false, err
		}
		released = true
	}
	return released, nil
}

// ownAlias returns the alias of a role or user, or "" if it does not exist.
func ownAlias(tx *state.Tx, m *mount.Mount, record string) (string, error) {
	if _, exists, err := tx.Get(record); !exists {
		return "", err
	}
	return m.Engine.Auth.Roles.Alias(tx.Below(m.Prefix), record[len(m.Prefix):])
}

// findByAlias returns nil unless an entity has exactly this name. Another spelling is another user.
func (s *Store) findByAlias(tx *state.Tx, m *mount.Mount, name string) (*Entity, error) {
	id, err := referred(tx, aliasesPrefix+m.Accessor+"/"+name)
	if err != nil || id == "" {
		return nil, err
	}
	e, err := s.Find(tx, id)
	if e == nil || aliasOf(e.EntityRecord, m.Accessor) == nil {
		return nil, err
	}
	return e, err
}

// release removes an alias. With its last login, an entity loses its team roles, which a
// certificate of the entity could still use.
func (s *Store) release(call *engine.Call, e *Entity, accessor string) error {
	tx, a := state.Whole(call.Tx), aliasOf(e.EntityRecord, accessor)
	rest := withoutAlias(e.EntityRecord, a)
	dropAlias(tx, a)
	call.Audit("alias_removed_from", e.ID)
	isRole := func(name string) bool { return teams.IsRole(tx.View, name) }
	isLogin := func(a *peerv1.AliasRecord) bool {
		_, m := s.mounts.ByAccessor(tx.View, a.Accessor)
		return m != nil
	}
	if !slices.ContainsFunc(rest.Aliases, isLogin) {
		rest.Policies = slices.DeleteFunc(rest.Policies, isRole)
		for _, g := range e.groups[:e.direct] {
			isRoleGroup := len(g.Policies) == 1 && isRole(g.Policies[0])
			if g.External || !isRoleGroup {
				continue
			}
			if err := s.Leave(tx, call.Now, e.ID, g.id); err != nil {
				return err
			}
		}
	}
	return putEntity(tx, call.Now.Unix(), e.ID, rest)
}
