package twoperson

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/identity"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	groupPrefix  = "group:"
	maxApprovers = 64
)

// Resolve finds the approvers with names or IDs, such as "bob" and "group:security". The result has
// their IDs, so taking one of the names later grants nothing.
func Resolve(tx *state.Tx, identities *identity.Store, names []string) (all []*conclavev1.Approver, err error) {
	if len(names) == 0 || len(names) > maxApprovers {
		return nil, fault.New(fault.Invalid, "specify 1 to %d approvers: names of entities, or groups as group:NAME", maxApprovers)
	}
	groups, err := identities.Groups(tx.View)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		a, kind := new(conclavev1.Approver), "entity"
		if a.Name, a.Group = strings.CutPrefix(name, groupPrefix); a.Group {
			a.Id, kind = groups.ID(a.Name), "group"
		} else if a.Id, err = identity.IDOf(tx, strings.TrimPrefix(name, access.EntityIdentity)); err != nil {
			return nil, err
		}
		if a.Id == "" {
			return nil, fault.New(fault.Invalid, "there is no %s %.255q; see 'conclave list identity/%[1]s/name', and write groups as group:NAME", kind, a.Name)
		}
		if !slices.ContainsFunc(all, func(other *conclavev1.Approver) bool { return other.Id == a.Id }) {
			all = append(all, a)
		}
	}
	return all, nil
}

// Includes reports whether the caller is one of the approvers, or a member of one.
func Includes(approvers []*conclavev1.Approver, c *access.Caller) bool {
	return c != nil && c.Entity != nil && slices.ContainsFunc(approvers, func(a *conclavev1.Approver) bool {
		if a.Group {
			return slices.ContainsFunc(c.Entity.Subject.Groups, func(g policy.Named) bool { return g.ID == a.Id })
		}
		return has(c, access.EntityIdentity+a.Id)
	})
}

// Names reverses Resolve.
func Names(approvers []*conclavev1.Approver) []string {
	names := make([]string, len(approvers))
	for i, a := range approvers {
		if names[i] = a.Name; a.Group {
			names[i] = groupPrefix + a.Name
		}
	}
	return names
}
