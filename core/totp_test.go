package core_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// passcodeOf returns the code that is valid so much later.
func passcodeOf(s *scenario.Stage, later time.Duration) string {
	s.Helper()
	s.Advance(later)
	defer s.Advance(-later)
	return s.Op(engine.Read, "totp/code/ann", "").Text("code")
}

func accepts(s *scenario.Stage, key, code string) bool {
	s.Helper()
	a, err := s.As("", engine.Write, "totp/code/"+key, `{"code": "`+code+`"}`)
	if err != nil && !strings.Contains(err.Error(), "already used") {
		s.Fatal(fault.Detail(err))
	}
	return err == nil && fmt.Sprint(a["valid"]) == "true"
}

// Validations after the snapshot, or after the last replicated change, are lost. Any code that they
// could have accepted must stay rejected.
func TestTOTPAfterRestoreOrPromotion(t *testing.T) {
	t.Parallel()
	for name, lose := range map[string]func(s *scenario.Stage) *scenario.Stage{
		"new cluster": func(s *scenario.Stage) *scenario.Stage { return s.Successor("second").In("team") },
		"deleted mount": func(s *scenario.Stage) *scenario.Stage {
			file := s.Snapshot()
			s.In("team").Op(engine.Delete, "sys/mounts/totp", "")
			s.MustRestore(new(snapshot.Request), file)
			return s.In("team")
		},
		"promotion": func(s *scenario.Stage) *scenario.Stage {
			s.CommitDirectly(func(tx *state.Tx) error { tx.Promote(11); tx.BeginEpoch(11); return nil })
			return s.In("team")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first := scenario.New(t).Unseal()
			first.NewNamespace("team").MountTOTP()
			s := lose(first)
			for _, later := range []time.Duration{-30 * time.Second, 0, 30 * time.Second} {
				if accepts(s, "ann", passcodeOf(s, later)) {
					t.Errorf("the code of %v from now is accepted", later)
				}
			}
			s.Op(engine.Write, "totp/keys/new", `{"key": "`+scenario.TOTPSecret+`", "digits": 8}`)
			if !accepts(s, "new", passcodeOf(s, 0)) {
				t.Error("a new key rejects its code")
			}
			old := passcodeOf(s, 30*time.Second)
			s.Advance(time.Minute)
			if accepts(s, "bob", old) || !accepts(s, "bob", passcodeOf(s, 0)) || !accepts(s, "ann", passcodeOf(s, 0)) {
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
			r := scenario.NewIncident(t)
			r.MountTOTP()
			said := r.Activate(scenario.Statement("path="+path, order.Quarantine))
			for _, c := range []struct {
				verb        engine.Verb
				path, input string
			}{{engine.Read, "totp/code/", ""}, {engine.Write, "totp/code/", `{"code": "1"}`}, {engine.Write, "totp/keys/", `{"key": "AAAAAAAA"}`}} {
				_, ann := r.As(r.Init.RootToken, c.verb, c.path+"ann", c.input)
				_, bob := r.As(r.Init.RootToken, c.verb, c.path+"bob", c.input)
				if !fault.Is(ann, fault.Denied) || bob != nil {
					t.Errorf("%s %s: %v for the quarantined key, %v for the other", c.verb, c.path, ann, bob)
				}
			}
			if got := r.Finish(said); got != "totp/keys/ann:done" {
				t.Errorf("the targets are %s", got)
			}
		})
	}
}

func TestTOTPInAuditRecords(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal().MountTOTP()
	url := s.Op(engine.Write, "totp/keys/new", `{"generate": true, "issuer": "i", "account_name": "a"}`).Text("url")
	code := passcodeOf(s, 0)
	accepts(s, "ann", code)
	accepts(s, "ann", code)
	accepts(s, "ann", "guess")
	log := s.AuditText()
	for _, secret := range []string{scenario.TOTPSecret, `"` + code + `"`, url[len(url)-32:]} {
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
