package core_test

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// What was authorised is the path of a call. An input that names something else changes nothing
// about that.
func TestOnlyThePathCounts(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	for _, path := range []string{"mine", "theirs"} {
		s.must(engine.Write, "sys/mounts/"+path, &conclavev1.EnableMountRequest{Mount: &conclavev1.Mount{Path: path, Type: "kv"}})
	}
	mine := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{Name: "mine", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(t)})
	theirs := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{Name: "theirs", Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(t)})
	serial := theirs.(*conclavev1.IssueCertificateResponse).Serial

	s.op(engine.Delete, "sys/mounts/mine", `{"path": "theirs"}`)
	s.op(engine.Delete, "sys/certificates/"+mine.(*conclavev1.IssueCertificateResponse).Serial, `{"serial": "`+serial+`"}`)
	s.must(engine.Write, "theirs/data/x", put("x", "v"))
	other := *s
	other.Operator = parse(t, theirs.(*conclavev1.IssueCertificateResponse).Certificate)
	other.must(engine.Read, "theirs/data/x", new(conclavev1.GetRequest))
	if _, err := s.as("", engine.Read, "mine/data/x", ""); !fault.Is(err, fault.NotFound) {
		t.Errorf("the mount of the path is still there: %v", err)
	}
}

// Nobody has their JSON read before they are known and allowed.
func TestStrangersAreNotParsed(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	token := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}}).Token
	for caller, want := range map[string]fault.Kind{token: fault.Denied, "cvs_x": fault.Unauthenticated, "": fault.Invalid} {
		if _, err := s.as(caller, engine.Write, "sys/policies/acl/x", `{"policy": `); !fault.Is(err, want) {
			t.Errorf("%q: %v; want %s", caller, err, want)
		}
	}
}
