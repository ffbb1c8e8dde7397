package cutoff

import (
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/internal/fault"
)

var errNoDelegation = fault.New(fault.Denied, "permission denied: an emergency access token cannot pass its access on")

// AdmitDelegation rejects an emergency access token that would pass its access on to something that
// outlasts it.
func AdmitDelegation(caller *access.Caller) error {
	if accessOf(caller) != "" {
		return errNoDelegation
	}
	return nil
}
