package lifecycle_test

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// rotationOf is the record on the rotation of a secret.
func rotationOf(s *scenario.Stage, path string) *peerv1.RotationRecord {
	s.Helper()
	r := new(peerv1.RotationRecord)
	if v, ok := state.From(s.Node.FSM.State()); ok {
		for at := range v.Scan("core/rotations/", "") {
			var err error
			if !strings.HasSuffix(at, "/"+path) {
				continue
			}
			if r, err = state.Read(v.Begin(false), at, r); err != nil {
				s.Fatal(err)
			}
		}
	}
	return r
}

// A former value has the number 1, as has the only value of a secret that is purged and written
// again. Its grace ended that one.
func TestASecretThatIsWrittenAnewOutlivesARotation(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Op(engine.Write, "sys/rotation/policies/app", `{"max_age": "90d", "grace": "1h", "rotator": "generate"}`)
		s.Must(engine.Write, "secret/data/db", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.Op(engine.Write, "sys/rotation/rotate/secret/db", "")
		s.AwaitStep("db", "grace")
		s.Op(engine.Delete, "secret/metadata/db", "")
		s.Must(engine.Write, "secret/data/db", scenario.Classed("anew", conclavev1.Class_CLASS_PASSWORD))
		s.Advance(2 * time.Hour)
		s.AwaitStep("db", "")
		if now, err := s.PasswordAt("db", "current"); now != "anew" {
			t.Errorf("the secret is %q, %v", now, err)
		}
	})
}

// An exception is for one secret, and not for the next at its path.
func TestRotationForgetsPurgedSecrets(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Must(engine.Write, "secret/data/db", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.Op(engine.Write, "sys/rotation/pause/secret/db", `{"paused": true}`)
		s.Op(engine.Delete, "secret/metadata/db", "")
		defer s.RunJobs()()
		testwait.Eventually(t, func() error {
			s.Must(engine.Write, "secret/data/db", scenario.Classed("anew", conclavev1.Class_CLASS_PASSWORD))
			notes := fmt.Sprint(s.RotationState("db")["notes"])
			if strings.Contains(notes, "paused") {
				s.Op(engine.Delete, "secret/metadata/db", "")
				return fmt.Errorf("the notes are %s", notes)
			}
			return nil
		})
	})
}

// A secret can be deleted while the target has the new value already. Once it is back, the rotation
// goes on, or nobody would know what the target takes.
func TestARotationSurvivesTheDeletionOfItsSecret(t *testing.T) {
	t.Parallel()
	s, k := scenario.NewWithRotator(t)
	k.Status = func(step string, _ int) int {
		if step == "test" {
			return http.StatusBadGateway
		}
		return 0
	}
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
	s.AwaitStep("key", "test")
	s.Op(engine.Delete, "secret/data/key", "")
	s.Advance(time.Minute)
	stop := s.RunJobs()
	testwait.Eventually(t, func() error {
		if r := rotationOf(s, "key"); r.Id == "" || r.Next < s.Node.Clock.Add(30*time.Minute).Unix() {
			return fmt.Errorf("the rotation does not rest: %v", r)
		}
		return nil
	})
	stop()
	k.Status = nil
	s.Op(engine.Write, "secret/undelete/key", `{"versions": [1]}`)
	s.Advance(2 * time.Hour)
	if after := awaitRotation(s, "key", "first"); after != k.Password {
		t.Error("the target takes another value than the current one")
	}
}

// While the new value was tested, the secret was purged and written again. Then there was nothing
// to promote: that failed each second, and the service was asked each time.
func TestAValueThatIsGoneIsTakenBack(t *testing.T) {
	t.Parallel()
	s, k := scenario.NewWithRotator(t)
	k.Status = func(step string, _ int) int {
		if step == "test" {
			s.Op(engine.Delete, "secret/metadata/key", "")
			s.Must(engine.Write, "secret/data/key", scenario.Classed("anew", conclavev1.Class_CLASS_PASSWORD))
		}
		return 0
	}
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
	s.AwaitStep("key", "")
	if k.Password != "anew" {
		t.Errorf("the target takes %q", k.Password)
	}
}

// What can never be rotated was tried twice a minute for ever, with an event each time.
func TestFailedRotationsBeginEverMoreRarely(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.Op(engine.Write, "sys/policies/password/gone", `{"policy": "length = 20\nrule \"charset\" { charset = \"abcdefgh\" }"}`)
		s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1d", "rotator": "generate", "password_policy": "gone"}`)
		s.Op(engine.Delete, "sys/policies/password/gone", "")
		s.Must(engine.Write, "secret/data/plain", scenario.Classed("v", conclavev1.Class_CLASS_PASSWORD))
		var last time.Duration
		for range 4 {
			s.Op(engine.Write, "sys/rotation/rotate/secret/plain", "")
			s.AwaitStep("plain", "")
			if s.RotationState("plain")["failure"] == "" {
				t.Fatal("a secret was rotated without its password policy")
			}
			rest := time.Unix(rotationOf(s, "plain").Next, 0).Sub(s.Node.Clock)
			if rest <= last {
				t.Errorf("after one more failure the pause is %v, and it was %v", rest, last)
			}
			last = rest
		}
		s.Must(engine.Write, "secret/data/plain", scenario.Classed("by hand", conclavev1.Class_CLASS_PASSWORD))
		if state := s.RotationState("plain"); state["failure"] != "" {
			t.Errorf("somebody has written a new value, and the state is %v", state)
		}
	})
}

// Until a target has the new password, the policy wanted another one each time it looked.
func TestARotationWaitsForItsTarget(t *testing.T) {
	t.Parallel()
	s, d := scenario.NewWithSafe(t)
	s.Op(engine.Write, "safe/turn/now", "")
	heard := new(hearer)
	server := httptest.NewServer(heard)
	t.Cleanup(server.Close)
	s.Op(engine.Write, "sys/webhooks/team", `{"url": "`+server.URL+`", "allow_loopback": true, "events": ["rotation.*"]}`)
	s.Op(engine.Write, "sys/rotation/policies/safes", `{"path": "safe/*", "max_age": "1h", "rotator": "safe", "paused": true}`)
	d.Mu.Lock()
	first := d.Code
	d.Jammed = "code"
	d.Mu.Unlock()
	s.Op(engine.Write, "sys/rotation/rotate/safe/now", "")
	stop := s.RunJobs()
	state := func() scenario.Output {
		return s.Op(engine.Read, "sys/rotation/why/safe/now", "")["state"].(map[string]any)
	}
	testwait.Eventually(t, func() error {
		if now, next := s.SafeCodes(); now != first || next == "" || state()["step"] != "set" {
			return fmt.Errorf("no change is on its way: %v", state())
		}
		return nil
	})
	d.Mu.Lock()
	d.Jammed = ""
	d.Mu.Unlock()
	testwait.Eventually(t, func() error {
		if _, next := s.SafeCodes(); next != "" {
			return errors.New("the change is not made yet")
		}
		return nil
	})
	stop()
	s.Advance(time.Minute)
	defer s.RunJobs()()
	testwait.Eventually(t, func() error { return heard.says("rotation.finished", "safe/now") })
	if now, _ := s.SafeCodes(); now == first || now != d.Code {
		t.Error("the safe has another code than the state")
	}
}

// Random passwords for everything are no order to lock people out of their databases.
func TestOnlyTheirOwnRotatorChangesPasswordsAtDatabases(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		s, d := scenario.NewWithSafe(t)
		s.Op(engine.Write, "safe/turn/now", "")
		first := d.Code
		s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1h", "rotator": "generate"}`)
		defer s.RunJobs()()
		testwait.Eventually(t, func() error {
			state := s.Op(engine.Read, "sys/rotation/why/safe/now", "")["state"].(map[string]any)
			if state["obstacle"] == "" || !strings.Contains(s.AuditText(), "sys/rotation/overdue") {
				return fmt.Errorf("nobody hears of it: %v", state)
			}
			return nil
		})
		if d.Code != first {
			t.Error("the password was changed")
		}
	})
}

// Who may not read what describes a secret does not hear whether there is one, and who may write
// some fields only may not replace the value.
func TestRotationAsksForRightsOnTheSecret(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d", "rotator": "generate"}`)
	s.Must(engine.Write, "secret/data/db", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	s.Op(engine.Write, "sys/policies/acl/some", `{"policy": "path \"sys/rotation/*\" { capabilities = [\"read\", \"update\", \"create\"] }\n`+
		`path \"secret/data/db\" { capabilities = [\"update\"]\n denied_parameters = { \"data\" = [] } }"}`)
	token := s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"some"}}).Token
	for _, path := range []string{"why/secret/db", "why/secret/none", "impact/secret/none"} {
		if _, err := s.As(token, engine.Read, "sys/rotation/"+path, ""); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := s.As(token, engine.Write, "sys/rotation/rotate/secret/db", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("a rotation by somebody who may not write the value: %v", err)
	}
}
