package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const totpSecret = "JBSWY3DPEHPK3PXP"

// mountTOTP mounts the engine with the keys ann and bob, which have the same codes.
func (s *stage) mountTOTP() *stage {
	s.op(engine.Write, "sys/mounts/totp", `{"type": "totp"}`)
	for _, name := range []string{"ann", "bob"} {
		s.op(engine.Write, "totp/keys/"+name, `{"key": "`+totpSecret+`", "digits": 8}`)
	}
	return s
}

// passcode returns the code that is valid so much later.
func (s *stage) passcode(later time.Duration) string {
	s.Helper()
	s.tick(later)
	defer s.tick(-later)
	return s.op(engine.Read, "totp/code/ann", "").text("code")
}

func (s *stage) accepts(key, code string) bool {
	s.Helper()
	a, err := s.as("", engine.Write, "totp/code/"+key, `{"code": "`+code+`"}`)
	if err != nil && !strings.Contains(err.Error(), "already used") {
		s.Fatal(fault.Detail(err))
	}
	return err == nil && fmt.Sprint(a["valid"]) == "true"
}

// Validations after the snapshot, or after the last replicated change, are lost. Any code that they
// could have accepted must stay rejected.
func TestTOTPAfterRestoreOrPromotion(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(s *stage) *stage{
		"new cluster": func(s *stage) *stage { return s.successor("second").in("team") },
		"deleted mount": func(s *stage) *stage {
			file := s.archive()
			s.in("team").op(engine.Delete, "sys/mounts/totp", "")
			s.mustRestore(new(snapshot.Request), file)
			return s.in("team")
		},
		"promotion": func(s *stage) *stage {
			s.commitDirectly(func(tx *state.Tx) error { tx.Promote(11); return nil })
			return s.in("team")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := setUp(t).unseal()
			first.tenant("team").mountTOTP()
			s := lose(first)
			for _, later := range []time.Duration{-30 * time.Second, 0, 30 * time.Second} {
				if s.accepts("ann", s.passcode(later)) {
					t.Errorf("the code of %v from now is accepted", later)
				}
			}
			s.op(engine.Write, "totp/keys/new", `{"key": "`+totpSecret+`", "digits": 8}`)
			if !s.accepts("new", s.passcode(0)) {
				t.Error("a new key rejects its code")
			}
			old := s.passcode(30 * time.Second)
			s.tick(time.Minute)
			if s.accepts("bob", old) || !s.accepts("bob", s.passcode(0)) || !s.accepts("ann", s.passcode(0)) {
				t.Error("a minute later, the previous code is accepted or the current one is not")
			}
		})
	}
}

func TestTOTPInBreakGlassOrders(t *testing.T) {
	t.Parallel()
	for _, path := range []string{"totp/keys/ann", "totp/code/ann"} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			r := setUpResponse(t)
			r.mountTOTP()
			said := r.give(statement("path="+path, order.Quarantine))
			for _, c := range []struct {
				verb        engine.Verb
				path, input string
			}{{engine.Read, "totp/code/", ""}, {engine.Write, "totp/code/", `{"code": "1"}`}, {engine.Write, "totp/keys/", `{"key": "AAAAAAAA"}`}} {
				_, ann := r.as(r.init.RootToken, c.verb, c.path+"ann", c.input)
				_, bob := r.as(r.init.RootToken, c.verb, c.path+"bob", c.input)
				if !fault.Is(ann, fault.Denied) || bob != nil {
					t.Errorf("%s %s: %v for the quarantined key, %v for the other", c.verb, c.path, ann, bob)
				}
			}
			if got := r.finish(said); got != "totp/keys/ann:done" {
				t.Errorf("the targets are %s", got)
			}
		})
	}
}

func TestTOTPInAuditRecords(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal().mountTOTP()
	url := s.op(engine.Write, "totp/keys/new", `{"generate": true, "issuer": "i", "account_name": "a"}`).text("url")
	code := s.passcode(0)
	s.accepts("ann", code)
	s.accepts("ann", code)
	s.accepts("ann", "guess")
	log := s.recorded()
	for _, secret := range []string{totpSecret, `"` + code + `"`, url[len(url)-32:]} {
		if strings.Contains(log, secret) {
			t.Errorf("the audit log contains %s", secret)
		}
	}
	for _, fact := range []string{`"result":"valid"`, `"result":"used"`, `"result":"wrong"`, `"failures":"1"`} {
		if !strings.Contains(log, fact) {
			t.Errorf("the audit log lacks %s", fact)
		}
	}
}
