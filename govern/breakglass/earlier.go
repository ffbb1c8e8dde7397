package breakglass

import (
	"context"

	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/credential/variables"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// maxEarlier keeps the marks within one transaction.
const maxEarlier = 100

// earlierCopy is a secret with a selected credential in an earlier or deleted version. It is no
// target, because it has nothing to replace.
type earlierCopy struct {
	state.Key
	values [][]byte
}

// findEarlier stays within the team and environment of each value. See
// docs/internals/design/secrets.md#leaks.
func (s *relatedSearch) findEarlier(ctx context.Context) (all []earlierCopy) {
	if len(s.valuesIn) == 0 {
		return nil
	}
	wanted := map[reference.Scope]variables.Matcher{}
	for scope, values := range s.valuesIn {
		wanted[scope] = variables.Matching(values)
	}
	found, err := s.query.EarlierCopies(ctx, func(scope reference.Scope) variables.Matcher { return wanted[scope] })
	if err != nil {
		s.omit(whySameValue, s.in, "namespace", s.in.path, "the search of earlier versions is incomplete: "+fault.From(err).Msg)
	}
	for _, c := range found {
		switch t := s.known[c.Item.Key]; {
		case t != nil && !isRelated(t): // its mark covers all versions
		case len(s.earlier)+len(all) >= maxEarlier:
			s.omit(whySameValue, s.in, kindSecret, c.Item.Path, "an earlier version has a leaked value, and is not marked")
		default:
			all = append(all, earlierCopy{s.in.Key(c.Item.Key), c.Values})
		}
	}
	return all
}

func (s *Store) markEarlier(ctx context.Context, e *entry, all []earlierCopy) error {
	_, err := domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		guard.Orders.Exempt(tx)
		for _, c := range all {
			if in, open := tx.View.In(c.Namespace); open {
				leak := inventory.Leak{Values: c.values, Incident: e.said.Incident, By: e.marker()}
				if err := s.Inventory.MarkEarlier(tx.In(in), e.now, c.Path, leak); err != nil {
					return err
				}
			}
		}
		return nil
	})
	return err
}
