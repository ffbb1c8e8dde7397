package scenario

import (
	"crypto/x509"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// By returns the caller who has a token and no certificate.
func (s *Stage) By(token string) *Stage {
	holder := *s
	holder.Operator, holder.Bearer = nil, token
	return &holder
}

// Token creates a token.
func (s *Stage) Token(in *conclavev1.CreateTokenRequest) *conclavev1.LoginResponse {
	s.Helper()
	return s.Must(engine.Write, "auth/token/create", in).(*conclavev1.LoginResponse)
}

// Lookup looks up the caller's own token, which every token may do.
func (s *Stage) Lookup() (*conclavev1.LookupTokenResponse, error) {
	out, err := s.Do(s.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest)))
	if err != nil {
		return nil, err
	}
	return out.(*conclavev1.LookupTokenResponse), nil
}

// RewriteToken stores a token again in the form of an earlier version, with a change.
func (s *Stage) RewriteToken(accessor string, change func(*peerv1.TokenRecord, *engine.Index)) error {
	_, err := domain.Change(s.Context(), s.Services.Host, func(tx *state.Tx) error {
		path := token.Prefix + accessor
		x := *tx.View.Index(path)
		r, err := state.Read(tx, path, new(peerv1.TokenRecord))
		if err != nil {
			return err
		}
		change(r, &x)
		r.Parent, r.Origin = "", "" // they are in the index
		return state.WriteIndexed(tx, path, r, x)
	})
	return err
}

// Login logs in with an auth method, and returns the token and its entity's ID.
func (s *Stage) Login(method, input string) (token, entity string) {
	s.Helper()
	a, err := s.TryLogin(method, input)
	if err != nil {
		s.Fatalf("%s: %v", input, fault.Detail(err))
	}
	return a.Text("token"), a.Text("entity_id")
}

// TryLogin is Login for a login that may fail.
func (s *Stage) TryLogin(method, input string) (Output, error) {
	r := s.Request(engine.Write, "auth/"+method+"/login", &conclavev1.LoginRequest{Input: []byte(input)})
	r.Certificate = nil
	out, err := s.Do(r)
	if err != nil {
		return nil, err
	}
	l := out.(*conclavev1.LoginResponse)
	return Output{"token": l.Token, "entity_id": l.EntityId}, nil
}

// IssueTo returns a new operator with a certificate.
func (s *Stage) IssueTo(name string) *Stage {
	s.Helper()
	out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: CSR(s),
	}).(*conclavev1.IssueCertificateResponse)
	other := *s
	other.Operator = Certificate(s, out.Certificate)
	return &other
}

// EnrollmentToken creates a token that enrolls a server with the policy "web".
func (s *Stage) EnrollmentToken(name string) *conclavev1.EnrollmentToken {
	return s.Must(engine.Write, "sys/enrollment/tokens", &conclavev1.CreateEnrollmentTokenRequest{Name: name, Policies: []string{"web"}}).(*conclavev1.EnrollmentToken)
}

// CSR returns a certificate request for a new key.
func CSR(t testing.TB) []byte {
	r, err := coretest.Request()
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// Certificate parses a certificate in DER.
func Certificate(t testing.TB, der []byte) *x509.Certificate {
	c, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// CountAdmitted counts how many of n requests no quota rejects.
func CountAdmitted(t *testing.T, n int, request func() error) (passed int) {
	t.Helper()
	for range n {
		switch err := request(); {
		case err == nil:
			passed++
		case !fault.Is(err, fault.Exhausted):
			t.Fatal(fault.Detail(err))
		case fault.From(err).After <= 0 || !strings.Contains(err.Error(), "try again in"):
			t.Fatalf("nothing tells when to come back: %v", err)
		}
	}
	return passed
}
