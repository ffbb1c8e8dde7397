package scenarios_test

import (
	"errors"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestRevokedCertificateIsRefused(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t),
		Grants: []*conclavev1.Grant{{Path: "secret/data/app/*", Capabilities: []string{"read", "write"}}},
	}).(*conclavev1.IssueCertificateResponse)
	client := *s
	client.Operator = scenario.Certificate(t, out.Certificate)

	client.Must(engine.Write, "secret/data/app/db", scenario.Put("app/db", "v"))
	if _, err := client.Do(client.Request(engine.Write, "secret/data/other", scenario.Put("other", "v"))); !fault.Is(err, fault.Denied) {
		t.Fatalf("a client writes where it has no grant: %v", err)
	}
	s.Must(engine.Delete, "sys/certificates/"+out.Serial, &conclavev1.RevokeCertificateRequest{Serial: out.Serial})
	if _, err := client.Get("app/db"); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("a revoked certificate reads: %v", err)
	}
}

// The capability sudo lets somebody issue certificates with any policy, but nobody gets the policy
// root from who does not have it. That was a rule of tokens alone, and an operator without policies
// has root, too.
func TestOnlyRootMakesOperatorsWhoMayDoEverything(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Policy("desk", `path "sys/certificates" { capabilities = ["update", "sudo"] }`)
	desk := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"desk"}}).Token)
	issue := func(by *scenario.Stage, policies ...string) error {
		_, err := by.Do(by.Request(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "carol", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(t), Policies: policies,
		}))
		return err
	}
	if err := issue(desk); !fault.Is(err, fault.Denied) {
		t.Errorf("who may only issue certificates has made one for everything: %v", err)
	}
	if err := errors.Join(issue(desk, "desk"), issue(s), issue(s.By(s.Init.RootToken))); err != nil {
		t.Error(err)
	}
}

func TestGrantsThatNoPolicyTakes(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, path := range []string{"secret/+*", "secret/{{x}}/a"} {
		if _, err := s.Do(s.Request(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
			Name: "billing", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t),
			Grants: []*conclavev1.Grant{{Path: path, Capabilities: []string{"read"}}},
		})); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s makes a certificate that never works: %v", path, err)
		}
	}
}

// A write that was computed before its caller was revoked must not be committed after it.
func TestRevocationOvertakesWrite(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "late", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(t),
	}).(*conclavev1.IssueCertificateResponse)
	late := *s
	late.Operator = scenario.Certificate(t, out.Certificate)
	s.Node.BeforeCommit = func() {
		s.Must(engine.Delete, "sys/certificates/"+out.Serial, &conclavev1.RevokeCertificateRequest{Serial: out.Serial})
	}
	if _, err := late.Do(late.Request(engine.Write, "secret/data/x", scenario.Put("x", "v"))); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("the write of a revoked caller: %v", err)
	}
	if _, err := s.Get("x"); !fault.Is(err, fault.NotFound) {
		t.Fatalf("the write has taken effect: %v", err)
	}
}

// A client's grant of * covered sys/ too, and with it the operators' certificates.
func TestGrantOfEverythingDoesNotOperateTheCluster(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "wide", Role: conclavev1.Role_ROLE_CLIENT, CertificateRequest: scenario.CSR(t),
		Grants: []*conclavev1.Grant{{Path: "*", Capabilities: []string{"write"}}},
	}).(*conclavev1.IssueCertificateResponse)
	wide := *s
	wide.Operator = scenario.Certificate(t, out.Certificate)
	wide.Must(engine.Write, "secret/data/app", scenario.Put("app", "v"))
	_, err := wide.Do(wide.Request(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: "me", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(t),
	}))
	if !fault.Is(err, fault.Denied) {
		t.Fatalf("a client makes itself an operator: %v", err)
	}
}
