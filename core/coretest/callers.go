package coretest

import (
	"crypto/x509"
	"fmt"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Try sends a request with JSON input. An empty input is none.
func (s *Stage) Try(verb engine.Verb, path, input string) (proto.Message, error) {
	return s.Do(s.Request(verb, path, &conclavev1.CallRequest{Input: []byte(input)}))
}

// Write is JSON for a write with formatted input.
func (s *Stage) Write(path, format string, args ...any) map[string]any {
	s.Helper()
	return s.JSON(engine.Write, path, fmt.Sprintf(format, args...))
}

// Policy writes a policy.
func (s *Stage) Policy(name, text string) {
	s.Helper()
	s.Write("sys/policies/acl/"+name, `{"policy": %q}`, text)
}

// Secret writes a secret below "secret/" with an owner and an environment.
func (s *Stage) Secret(name, owner, environment string) {
	s.Helper()
	s.Write("secret/data/"+name, `{"data": {"k": "v"}}`)
	s.Write("secret/metadata/"+name, `{"owner": %q, "environment": %q}`, owner, environment)
}

// LogIn sends a write that returns a token, and returns the caller with that token.
func (s *Stage) LogIn(path, format string, args ...any) *Stage {
	s.Helper()
	out := s.Must(engine.Write, path, &conclavev1.CallRequest{Input: fmt.Appendf(nil, format, args...)})
	other := *s
	other.Operator, other.Bearer = nil, out.(*conclavev1.LoginResponse).Token
	return &other
}

// AppRole logs in with a new SecretID of a role whose role ID is its name.
func (s *Stage) AppRole(name string) *Stage {
	s.Helper()
	id := s.Write("auth/approle/role/"+name+"/secret-id", "{}")["secret_id"]
	return s.LogIn("auth/approle/login", `{"role_id": %q, "secret_id": %q}`, name, id)
}

// Certified issues a certificate, and returns the caller with it.
func (s *Stage) Certified(in *conclavev1.IssueCertificateRequest) *Stage {
	s.Helper()
	var err error
	if in.CertificateRequest, err = Request(); err != nil {
		s.Fatal(err)
	}
	out, other := s.Must(engine.Write, "sys/certificates", in).(*conclavev1.IssueCertificateResponse), *s
	if other.Operator, err = x509.ParseCertificate(out.Certificate); err != nil {
		s.Fatal(err)
	}
	other.Bearer = ""
	return &other
}
