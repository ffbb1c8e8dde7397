package engine

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// ReferenceRules decide on the KV versions that have references. Call.Path names their secret.
type ReferenceRules interface {
	// Admit rejects a version unless its writer can read all targets.
	Admit(call *Call, references []*conclavev1.Reference) error
	// Release takes from the secret's app the targets that only other references needed.
	Release(call *Call, kept []*conclavev1.Reference) error
}
