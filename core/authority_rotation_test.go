package core_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func rotateAuthority(s *scenario.Stage) {
	s.Helper()
	s.Must(engine.Write, "sys/ca/rotate", &conclavev1.RotateAuthorityRequest{OverlapSeconds: 3600})
}

func authorityOf(s *scenario.Stage) (ca string) {
	s.Helper()
	out := s.Must(engine.Read, "sys/ca", new(conclavev1.Nothing)).(*conclavev1.Json)
	var state struct{ CA string }
	if err := json.Unmarshal(out.Object, &state); err != nil {
		s.Fatal(err)
	}
	return state.CA
}

// alarmed keeps the last alarm.
type alarmed struct {
	*scenario.Node
	text string
}

func (a *alarmed) Alarm(_, text string) { a.text = text }

// A former authority ends at its date, unless that would leave the cluster without an operator.
func TestFormerAuthorityEndsInTime(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	first := authorityOf(s)
	rotateAuthority(s)
	if authorityOf(s) == first {
		t.Fatal("the authority is still the first one")
	}
	alarms := &alarmed{Node: s.Node}
	s.Core.Join(alarms)
	s.Node.Clock = s.Node.Clock.Add(59 * time.Minute)
	if err := s.Core.EndAuthorityIfDue(t.Context()); err != nil || !strings.HasPrefix(alarms.text, "1 certificates become invalid") {
		t.Fatalf("a minute before the end the alarm is %q, %v", alarms.text, err)
	}
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "v"))

	s.Node.Clock = s.Node.Clock.Add(2 * time.Minute)
	if err := s.Core.EndAuthorityIfDue(t.Context()); !fault.Is(err, fault.Precondition) {
		t.Errorf("the only operator is locked out: %v", err)
	}
	alice := s.IssueTo("alice")
	if err := s.Core.EndAuthorityIfDue(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get("a"); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a certificate of the former authority reads: %v", err)
	}
	if v, err := alice.Get("a"); err != nil || v != "v" {
		t.Errorf("one of the new authority: %q, %v", v, err)
	}
}

// Whoever gets a certificate while the authority changes has one of the new authority, or none that
// will work after the end.
func TestCertificatesAreOfOneAuthority(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Node.BeforeCommit = func() { rotateAuthority(s) }
	alice := s.IssueTo("alice")
	s.Operator = alice.Operator
	s.Must(engine.Write, "sys/ca/finish", new(conclavev1.Nothing))
	if _, err := alice.Get("a"); !fault.Is(err, fault.NotFound) {
		t.Errorf("the certificate was issued by the authority before: %v", err)
	}
}

// What a token can do that was made with a certificate ends with the certificate, and so with its
// authority. The cluster keeps its age.
func TestEndOfAnAuthority(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	age := s.Op(engine.Read, "sys/key-status", "").Text("install_time")
	token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}}).Token
	s.Node.Clock = s.Node.Clock.Add(time.Hour)
	rotateAuthority(s)
	alice := s.IssueTo("alice")
	lookup := func() error {
		by := alice.By(token)
		_, err := by.Do(by.Request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest)))
		return err
	}
	if err := lookup(); err != nil {
		t.Fatal(err)
	}
	alice.Must(engine.Write, "sys/ca/finish", new(conclavev1.Nothing))
	if err := lookup(); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the token of a former certificate: %v", err)
	}
	if got := alice.Op(engine.Read, "sys/key-status", "").Text("install_time"); got != age {
		t.Errorf("the cluster was made at %s, and now at %s", age, got)
	}
	if _, err := alice.Do(alice.Request(engine.Write, "sys/ca/finish", new(conclavev1.Nothing))); !fault.Is(err, fault.Precondition) {
		t.Errorf("the end of nothing: %v", err)
	}
}

// The end of an authority removes the records of its certificates, and one transaction takes 4,096.
// With more of them a former authority counted for ever, and the next one could not be made.
func TestAuthorityWithManyCertificatesEnds(t *testing.T) {
	t.Parallel()
	const many = 9000
	for name, end := range map[string]func(*scenario.Stage) error{
		"by an operator whose certificate ends with it": func(s *scenario.Stage) error {
			out, err := s.Do(s.Request(engine.Write, "sys/ca/finish", new(conclavev1.Nothing)))
			if err == nil && string(out.(*conclavev1.Json).Object) != fmt.Sprintf(`{"refused":%d}`, many+1) {
				return fmt.Errorf("the answer is %s", out)
			}
			return err
		},
		"in time": func(s *scenario.Stage) error {
			s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
			return s.Core.EndAuthorityIfDue(t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := scenario.New(t).Unseal()
			if err := s.Core.Certify(t.Context(), many); err != nil {
				t.Fatal(err)
			}
			rotateAuthority(s)
			alice := s.IssueTo("alice")
			if err := end(s); err != nil {
				t.Fatal(err)
			}
			if _, err := s.Get("a"); !fault.Is(err, fault.Unauthenticated) {
				t.Errorf("a certificate of the former authority: %v", err)
			}
			if left := alice.Must(engine.Read, "sys/certificates", new(conclavev1.ListCertificatesRequest)).(*conclavev1.ListCertificatesResponse).Certificates; len(left) != 1 {
				t.Errorf("%d certificates are left", len(left))
			}
			rotateAuthority(alice)
		})
	}
}
