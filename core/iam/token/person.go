package token

import (
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

// notePerson records who created the means of a login, and marks the token of a person.
func (s *Store) notePerson(tx *state.Tx, record *peerv1.TokenRecord, l *engine.Login) error {
	t, person := s.mounts.Resolve(tx.View, engine.Write, record.Path, func(r *engine.Route) bool { return r.People })
	if !person {
		record.Creators = access.Indirect(l.Creators)
		return nil
	}
	attached, err := identity.AliasCreators(tx, record.EntityId, t.Mount.Accessor)
	record.Person, record.Creators = true, access.JoinLineages(attached, l.Creators)
	return err
}
