package core_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What is built in has no record in the lists of what there is. So it counted as gone, which is
// what a deletion is for, and clients of Vault heard that it had succeeded.
func TestWhatCannotBeDeletedIsRefused(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	s.Op(engine.Write, "sys/auth/cert", `{"type": "cert"}`)
	const text = `path "x" { capabilities = ["read"] }`
	s.Policy("default", text)
	for path, want := range map[string]fault.Kind{
		"sys/policies/acl/default": fault.Invalid,
		"sys/policies/acl/root":    fault.Invalid,
		"sys/auth/token":           fault.Invalid,
		"sys/mounts/cubbyhole":     fault.Invalid,
		"sys/mounts/identity":      fault.Invalid,
		"sys/mounts/sys":           fault.Invalid,
		"sys/mounts/auth/token":    fault.Invalid,
		"sys/mounts/auth/approle":  fault.Invalid,
		"sys/namespaces/root":      fault.Invalid,
		"sys/policies/acl":         fault.Invalid,
		"sys/mounts":               fault.Invalid,
		"sys/auth":                 fault.Invalid,
		"sys/quotas/rate-limit":    fault.Invalid,
		"identity/entity/name":     fault.Invalid,
		"auth/cert/certs":          fault.Invalid,
		"secret/metadata":          fault.Invalid,
		// What is merely gone can be deleted again, as edges tell their clients.
		"sys/policies/acl/gone": fault.NotFound,
		"sys/auth/gone":         fault.NotFound,
		"sys/mounts/gone":       fault.NotFound,
		"sys/namespaces/gone":   fault.NotFound,
	} {
		if _, err := s.As(s.Init.RootToken, engine.Delete, path, ""); !fault.Is(err, want) {
			t.Errorf("the deletion of %s: %v", path, err)
		}
	}
	if got := s.Op(engine.Read, "sys/policies/acl/default", "").Text("policy"); got != text {
		t.Errorf("the policy default is reset to %q", got)
	}
}
