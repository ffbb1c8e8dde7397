package token

import (
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
)

// Payer names the budget of an identity: that of its entity, or else of the first of the tokens and
// certificates that have made each other, because nobody gets another budget by making a token. An
// operator who may do everything makes tokens for others, and each has its own.
func (s *Store) Payer(root *state.View, i *access.Caller) string {
	if i.Entity != nil {
		return i.Entity.ID
	}
	id := i.ID
	for _, parent := range i.Parents {
		if parent = access.ParentRecord(parent); !access.IsCertificate(parent) {
			id = AccessorOf(parent)
		} else if maker, err := s.Caller(root, parent); err == nil && maker != nil && !maker.IsRoot() {
			id = maker.ID
		}
	}
	return id
}
