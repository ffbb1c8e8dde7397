package core_test

import (
	"crypto/sha256"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
)

func TestStatusAndReflectionRejectTheTokenOfARevokedCertificate(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("status", `path "sys/status" { capabilities = ["read"] }`)
	holder := s.IssueTo("carol")
	sum := sha256.Sum256(holder.Operator.Raw)
	holder.Bearer = s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"status"}, CertificateSha256: sum[:]}).Token
	expect := func(want bool) {
		t.Helper()
		r := holder.Request(engine.Read, "sys/status", new(conclavev1.StatusRequest))
		status, err := s.Core.Status(t.Context(), r)
		if detailed, known := status.GetClusterId() != "", s.Core.Authenticated(r); err != nil || detailed != want || known != want {
			t.Errorf("detailed status: %t, authenticated: %t, want %t; error: %v", detailed, known, want, err)
		}
	}
	expect(true)
	s.Op(engine.Delete, "sys/certificates/"+ca.Serial(holder.Operator), "")
	expect(false)
}
