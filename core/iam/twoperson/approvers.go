package twoperson

import (
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/people"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	groupPrefix  = "group:"
	maxApprovers = 64
)

// Resolve finds the approvers with names or IDs, such as "bob" and "group:security". The result has
// their IDs, so taking one of the names later grants nothing.
func Resolve(call *engine.Call, directory people.Directory, names []string) (all []*conclavev1.Approver, err error) {
	if len(names) == 0 || len(names) > maxApprovers {
		return nil, fault.New(fault.Invalid, "specify 1 to %d approvers: names of people, or groups as group:NAME", maxApprovers)
	}
	groups, err := directory.Identities.Groups(state.Whole(call.Tx).View)
	if err != nil {
		return nil, err
	}
	for _, name := range names {
		a := new(conclavev1.Approver)
		if a.Name, a.Group = strings.CutPrefix(name, groupPrefix); !a.Group {
			err = resolvePerson(call, directory, a)
		} else if a.Id = groups.ID(a.Name); a.Id == "" {
			err = fault.New(fault.Invalid, "there is no group %.255q; see 'conclave list identity/group/name'", a.Name)
		}
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(all, func(other *conclavev1.Approver) bool { return other.Id == a.Id }) {
			all = append(all, a)
		}
	}
	return all, nil
}

func resolvePerson(call *engine.Call, directory people.Directory, a *conclavev1.Approver) error {
	tx := state.Whole(call.Tx)
	m, err := directory.ChooseEntity(tx, call.Now, a.Name)
	if err != nil {
		return err
	}
	if m == nil {
		return fault.New(fault.Invalid, "there is no entity or login %.255q; see 'conclave list identity/entity/name', and write groups as group:NAME", a.Name)
	}
	if !m.ByEntity { // an entity could take the bare name before the approvers are written again
		a.Name = directory.Display(tx, call.Now, m)
	}
	a.Id, err = m.Reserve(tx, call.Now)
	return err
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
