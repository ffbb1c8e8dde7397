package core

import (
	"github.com/conclave-secrets/conclave/core/iam/people"
)

// keepAdmins rejects a change that takes the last admin from a team. Offboarding goes ahead, and so
// does the replay of a lost withdrawal, whose successor may have been lost too.
func (c *call) keepAdmins(a *attempt, op *Op) error {
	changesAccess := op.target.Mount.BuiltIn || op.target.Mount.Method
	if !changesAccess || c.request.standing || op.Path == people.OffboardPath {
		return nil
	}
	return c.core.people().CheckAdmins(a.tx)
}
