package core_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *stage) issueTo(name string) *stage {
	s.Helper()
	out := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request(s),
	}).(*conclavev1.IssueCertificateResponse)
	other := *s
	other.Operator = parse(s, out.Certificate)
	return &other
}

func (s *stage) rotate() {
	s.Helper()
	s.must(engine.Write, "sys/ca/rotate", &conclavev1.RotateAuthorityRequest{OverlapSeconds: 3600})
}

func (s *stage) authority() (ca string) {
	s.Helper()
	out := s.must(engine.Read, "sys/ca", new(conclavev1.Nothing)).(*conclavev1.Json)
	var state struct{ CA string }
	if err := json.Unmarshal(out.Object, &state); err != nil {
		s.Fatal(err)
	}
	return state.CA
}

// alarmed keeps the last alarm.
type alarmed struct {
	*alone
	text string
}

func (a *alarmed) Alarm(_, text string) { a.text = text }

// A former authority ends at its date, unless that would leave the cluster without an operator.
func TestFormerAuthorityEndsInTime(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	first := s.authority()
	s.rotate()
	if s.authority() == first {
		t.Fatal("the authority is still the first one")
	}
	alarms := &alarmed{alone: s.node}
	s.core.Join(alarms)
	s.node.clock = s.node.clock.Add(59 * time.Minute)
	if err := s.core.EndAuthorityIfDue(t.Context()); err != nil || !strings.HasPrefix(alarms.text, "1 certificates become invalid") {
		t.Fatalf("a minute before the end the alarm is %q, %v", alarms.text, err)
	}
	s.must(engine.Write, "secret/data/a", put("a", "v"))

	s.node.clock = s.node.clock.Add(2 * time.Minute)
	if err := s.core.EndAuthorityIfDue(t.Context()); !fault.Is(err, fault.Precondition) {
		t.Errorf("the only operator is locked out: %v", err)
	}
	alice := s.issueTo("alice")
	if err := s.core.EndAuthorityIfDue(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := s.get("a"); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("a certificate of the former authority reads: %v", err)
	}
	if v, err := alice.get("a"); err != nil || v != "v" {
		t.Errorf("one of the new authority: %q, %v", v, err)
	}
}

// Whoever gets a certificate while the authority changes has one of the new authority, or none that
// will work after the end.
func TestCertificatesAreOfOneAuthority(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.before = s.rotate
	alice := s.issueTo("alice")
	s.Operator = alice.Operator
	s.must(engine.Write, "sys/ca/finish", new(conclavev1.Nothing))
	if _, err := alice.get("a"); !fault.Is(err, fault.NotFound) {
		t.Errorf("the certificate was issued by the authority before: %v", err)
	}
}

// What a token can do that was made with a certificate ends with the certificate, and so with its
// authority. The cluster keeps its age.
func TestEndOfAnAuthority(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	age := s.op(engine.Read, "sys/key-status", "").text("install_time")
	token := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"default"}}).Token
	s.node.clock = s.node.clock.Add(time.Hour)
	s.rotate()
	alice := s.issueTo("alice")
	lookup := func() error {
		by := alice.by(token)
		_, err := by.do(by.request(engine.Read, "auth/token/lookup-self", new(conclavev1.LookupTokenRequest)))
		return err
	}
	if err := lookup(); err != nil {
		t.Fatal(err)
	}
	alice.must(engine.Write, "sys/ca/finish", new(conclavev1.Nothing))
	if err := lookup(); !fault.Is(err, fault.Unauthenticated) {
		t.Errorf("the token of a former certificate: %v", err)
	}
	if got := alice.op(engine.Read, "sys/key-status", "").text("install_time"); got != age {
		t.Errorf("the cluster was made at %s, and now at %s", age, got)
	}
	if _, err := alice.do(alice.request(engine.Write, "sys/ca/finish", new(conclavev1.Nothing))); !fault.Is(err, fault.Precondition) {
		t.Errorf("the end of nothing: %v", err)
	}
}

// The end of an authority removes the records of its certificates, and one transaction takes 4,096.
// With more of them a former authority counted for ever, and the next one could not be made.
func TestAuthorityWithManyCertificatesEnds(t *testing.T) {
	t.Parallel()
	const many = 9000
	for name, end := range map[string]func(*stage) error{
		"by an operator whose certificate ends with it": func(s *stage) error {
			out, err := s.do(s.request(engine.Write, "sys/ca/finish", new(conclavev1.Nothing)))
			if err == nil && string(out.(*conclavev1.Json).Object) != fmt.Sprintf(`{"refused":%d}`, many+1) {
				return fmt.Errorf("the answer is %s", out)
			}
			return err
		},
		"in time": func(s *stage) error {
			s.node.clock = s.node.clock.Add(2 * time.Hour)
			return s.core.EndAuthorityIfDue(t.Context())
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := setUp(t).unseal()
			if err := s.core.Certify(t.Context(), many); err != nil {
				t.Fatal(err)
			}
			s.rotate()
			alice := s.issueTo("alice")
			if err := end(s); err != nil {
				t.Fatal(err)
			}
			if _, err := s.get("a"); !fault.Is(err, fault.Unauthenticated) {
				t.Errorf("a certificate of the former authority: %v", err)
			}
			if left := alice.must(engine.Read, "sys/certificates", new(conclavev1.ListCertificatesRequest)).(*conclavev1.ListCertificatesResponse).Certificates; len(left) != 1 {
				t.Errorf("%d certificates are left", len(left))
			}
			alice.rotate()
		})
	}
}
