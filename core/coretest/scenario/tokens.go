package scenario

import (
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// ExpectTokens fails the test unless all tokens work, or all are rejected.
func (s *Stage) ExpectTokens(want bool, tokens ...string) {
	s.Helper()
	for i, token := range tokens {
		if _, err := s.By(token).Lookup(); want && err != nil || !want && !fault.Is(err, fault.Unauthenticated) {
			s.Errorf("token %d: %v; want it to work: %t", i, err, want)
		}
	}
}

// LookupSelf looks up a token without naming a namespace. It returns nil if the token is rejected.
func (s *Stage) LookupSelf(token string) *conclavev1.LookupTokenResponse {
	s.Helper()
	r := s.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest))
	r.Token, r.Certificate = token, nil
	out, err := s.Do(r)
	if fault.Is(err, fault.Unauthenticated) {
		return nil
	} else if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return out.(*conclavev1.LookupTokenResponse)
}

// IssueToken sends a write with the token by, and returns the token in the response.
func (s *Stage) IssueToken(by, path, input string) string {
	s.Helper()
	a, err := s.As(by, engine.Write, path, input)
	if err != nil {
		s.Fatal(fault.Detail(err))
	}
	return a.Text("token")
}

// WrapResponse reads secret/app with response wrapping.
func (s *Stage) WrapResponse(ttl time.Duration) *conclavev1.WrapInfo {
	s.Helper()
	r := s.Request(engine.Read, "secret/data/app", &conclavev1.GetRequest{Path: "app"})
	r.WrapTTL = ttl
	out, err := s.Do(r)
	if err != nil {
		s.Fatal(err)
	}
	return out.(*conclavev1.WrapInfo)
}
