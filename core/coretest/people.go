package coretest

import (
	"crypto/x509"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// Person returns an operator whose certificate is bound to the entity with the name, which is
// created if necessary. Without policies, the operator has full access.
func (s *Stage) Person(name string, policies ...string) *Stage {
	s.Helper()
	s.JSON(engine.Write, "identity/entity/name/"+name, "{}")
	request, err := Request()
	if err != nil {
		s.Fatal(err)
	}
	in := &conclavev1.IssueCertificateRequest{Name: name, Entity: name, Role: conclavev1.Role_ROLE_OPERATOR, Policies: policies, CertificateRequest: request}
	person := s.WithToken("")
	if person.Operator, err = x509.ParseCertificate(s.Must(engine.Write, "sys/certificates", in).(*conclavev1.IssueCertificateResponse).Certificate); err != nil {
		s.Fatal(err)
	}
	return person
}

// WithToken returns the caller who has a token and no certificate.
func (s *Stage) WithToken(token string) *Stage {
	caller := *s
	caller.Operator, caller.Bearer = nil, token
	return &caller
}

// Rejects sends JSON, and fails the test unless the error contains a text.
func (s *Stage) Rejects(verb engine.Verb, path, input, text string) {
	s.Helper()
	if _, err := s.Do(s.Request(verb, path, &conclavev1.CallRequest{Input: []byte(input)})); err == nil || !strings.Contains(err.Error(), text) {
		s.Errorf("%s %s: got %v, want an error with %q", verb, path, err, text)
	}
}
