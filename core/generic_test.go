package core_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What was authorised is the path of a call. An input that names something else changes nothing
// about that.
func TestOnlyThePathCounts(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	for _, path := range []string{"mine", "theirs"} {
		s.Must(engine.Write, "sys/mounts/"+path, &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: path, Type: "kv"}})
	}
	mine := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{Name: "mine", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(t)})
	theirs := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{Name: "theirs", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: scenario.CSR(t)})
	serial := theirs.(*conclavev1.IssueCertificateResponse).Serial

	s.Op(engine.Delete, "sys/mounts/mine", `{"path": "theirs"}`)
	s.Op(engine.Delete, "sys/certificates/"+mine.(*conclavev1.IssueCertificateResponse).Serial, `{"serial": "`+serial+`"}`)
	s.Must(engine.Write, "theirs/data/x", scenario.Put("x", "v"))
	other := *s
	other.Operator = scenario.Certificate(t, theirs.(*conclavev1.IssueCertificateResponse).Certificate)
	other.Must(engine.Read, "theirs/data/x", new(conclavev1.GetRequest))
	if _, err := s.As("", engine.Read, "mine/data/x", ""); !fault.Is(err, fault.NotFound) {
		t.Errorf("the mount of the path is still there: %v", err)
	}
}

// Nobody has their JSON read before they are known and allowed.
func TestStrangersAreNotParsed(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}}).Token
	for caller, want := range map[string]fault.Kind{token: fault.Denied, "cvs_x": fault.Unauthenticated, "": fault.Invalid} {
		if _, err := s.As(caller, engine.Write, "sys/policies/acl/x", `{"policy": `); !fault.Is(err, want) {
			t.Errorf("%q: %v; want %s", caller, err, want)
		}
	}
}
