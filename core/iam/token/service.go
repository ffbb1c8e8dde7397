package token

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/state"
)

// IsService reports whether a caller is neither a person nor an operator. The view can be of any
// namespace.
func IsService(v *state.View, c *access.Caller) bool {
	if !access.IsCertificate(c.Record) {
		return !c.Token.GetPerson() && !c.IsRoot()
	}
	record, err := state.Read(c.Home(v.Begin(false)), c.Record, new(conclavev1.Certificate))
	return err == nil && c.Entity == nil && record.Role != conclavev1.Role_ROLE_OPERATOR
}
