package core_test

import (
	"context"
	"crypto/x509"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// A call into a namespace names its auth method by a path that any namespace may use. The innermost
// was asked first, so whoever enabled one there got the proofs that were meant for the one above.
func TestProofsGoToTheUppermostMethod(t *testing.T) {
	t.Parallel()
	var seen []string // what the method of the tenant was shown
	m := engine.Engine{
		Type: "vouch", Summary: "takes proofs that begin with its owner", Routes: []engine.Route{},
		Auth: engine.Auth{Authenticate: func(_ context.Context, call *engine.Call, _, proof string) (*engine.Login, error) {
			owner := "root"
			if call.Options.Tenant {
				owner = "team"
				seen = append(seen, proof)
			}
			if !strings.HasPrefix(proof, owner) {
				return nil, fault.New(fault.Unauthenticated, "nobody knows this proof")
			}
			return &engine.Login{Alias: proof, Name: proof, Policies: []string{"reader"}}, nil
		}},
	}
	s := scenario.New(t, m).Unseal()
	team := s.NewNamespace("team")
	s.Policy("reader", `path "team/secret/data/*" { capabilities = ["read"] }`)
	team.Policy("reader", `path "secret/data/*" { capabilities = ["read"] }`)
	read := func(method, proof string) error {
		_, err := s.Do(&core.Request{
			ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Method: method, Token: proof, Namespace: "team",
			Ops: []core.Op{{Verb: engine.Read, Path: "secret/data/k", Input: &conclavev1.GetRequest{Path: "k"}}},
		})
		return err
	}
	team.Op(engine.Write, "sys/auth/vouch", `{"type": "vouch"}`)
	if err := read("auth/vouch", "team-1"); err != nil {
		t.Errorf("a service of the tenant by the only method of this path: %v", fault.Detail(err))
	}
	s.Op(engine.Write, "sys/auth/vouch", `{"type": "vouch"}`)
	seen = nil
	if err := read("auth/vouch", "root-1"); err != nil {
		t.Errorf("a service from above: %v", fault.Detail(err))
	}
	err := read("auth/vouch", "root2")
	if err := read("auth/vouch", "other"); !fault.Is(err, fault.Unauthenticated) || !strings.Contains(err.Error(), "team/auth/vouch") {
		t.Errorf("a proof that the upper method does not know: %v", err)
	}
	if len(seen) > 0 || err != nil {
		t.Errorf("the tenant was shown %q, and then %v", seen, err)
	}
	if err := read("team/auth/vouch", "team-2"); err != nil || !slices.Equal(slices.Compact(seen), []string{"team-2"}) {
		t.Errorf("a service that names the tenant's method: %v; the tenant was shown %q", err, seen)
	}
}

// A certificate is no secret, so a method that does not know one leaves it to the next below.
func TestCertificatesAreTakenFromAboveAndBelow(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	team := s.NewNamespace("team")
	s.Policy("reader", `path "team/secret/data/*" { capabilities = ["read"] }`)
	team.Policy("reader", `path "secret/data/*" { capabilities = ["list"] }`)
	above, below := testca.New(t, "above"), testca.New(t, "below")
	enable := func(s *scenario.Stage, name string, ca *testca.Pair) {
		s.Must(engine.Write, "auth/cert/certs/"+name, &conclavev1.CertRole{Certificate: ca.PEM(), TokenPolicies: []string{"reader"}})
	}
	certs := map[*testca.Pair]*x509.Certificate{}
	for _, ca := range []*testca.Pair{above, below} {
		certs[ca] = ca.SPIFFE("spiffe://a.example/app").Certificate
	}
	read := func(ca *testca.Pair) fault.Kind {
		_, err := s.Do(&core.Request{
			ID: state.NewID(), Edge: "test", Remote: "10.0.0.1:1", Certificate: certs[ca], Namespace: "team",
			Ops: []core.Op{{Verb: engine.Read, Path: "secret/data/k", Input: &conclavev1.GetRequest{Path: "k"}}},
		})
		return fault.KindOf(err)
	}
	for _, s := range []*scenario.Stage{s, team} {
		s.Op(engine.Write, "sys/auth/cert", `{"type": "cert"}`)
	}
	enable(s, "above", above)
	enable(team, "above", above) // and would only give the right to list
	enable(team, "below", below)
	for range 2 {
		if got := read(above); got != fault.Internal {
			t.Errorf("whom the upper method knows: %v", got)
		}
		if got := read(below); got != fault.Denied {
			t.Errorf("whom the tenant alone knows: %v", got)
		}
	}
	enable(s, "below", below)
	if got := read(below); got != fault.Internal {
		t.Errorf("whom the upper method knows since now: %v", got)
	}
}
