package core_test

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
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// awaitStep runs the jobs until a rotation has come to a step, "" for its end.
func (s *stage) awaitStep(path, step string) {
	s.Helper()
	defer s.runJobs()()
	testwait.Eventually(s, func() error {
		// The secret may be missing for a moment, while a webhook of the test replaces it.
		why, err := s.as(s.Bearer, engine.Read, "sys/rotation/why/secret/"+path, "")
		if err != nil {
			return err
		}
		if now := why["state"].(map[string]any); now["step"] != step {
			return fmt.Errorf("the step is not %q yet: %v", step, now)
		}
		return nil
	})
}

// rotation is the record on the rotation of a secret.
func (s *stage) rotation(path string) *peerv1.RotationRecord {
	s.Helper()
	r := new(peerv1.RotationRecord)
	if v, ok := state.From(s.node.fsm.State()); ok {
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
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.op(engine.Write, "sys/rotation/policies/app", `{"max_age": "90d", "grace": "1h", "rotator": "generate"}`)
		s.must(engine.Write, "secret/data/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.op(engine.Write, "sys/rotation/rotate/secret/db", "")
		s.awaitStep("db", "grace")
		s.op(engine.Delete, "secret/metadata/db", "")
		s.must(engine.Write, "secret/data/db", classed("anew", conclavev1.Class_CLASS_PASSWORD))
		s.later(2 * time.Hour)
		s.awaitStep("db", "")
		if now, err := s.stageOf("db", "current"); now != "anew" {
			t.Errorf("the secret is %q, %v", now, err)
		}
	})
}

// An exception is for one secret, and not for the next at its path.
func TestRotationForgetsPurgedSecrets(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.must(engine.Write, "secret/data/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.op(engine.Write, "sys/rotation/pause/secret/db", `{"paused": true}`)
		s.op(engine.Delete, "secret/metadata/db", "")
		defer s.runJobs()()
		testwait.Eventually(t, func() error {
			s.must(engine.Write, "secret/data/db", classed("anew", conclavev1.Class_CLASS_PASSWORD))
			notes := fmt.Sprint(s.why("db")["notes"])
			if strings.Contains(notes, "paused") {
				s.op(engine.Delete, "secret/metadata/db", "")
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
	s, k := setUpKeeper(t)
	k.answer = func(step string, _ int) int {
		if step == "test" {
			return http.StatusBadGateway
		}
		return 0
	}
	s.op(engine.Write, "sys/rotation/rotate/secret/key", "")
	s.awaitStep("key", "test")
	s.op(engine.Delete, "secret/data/key", "")
	s.later(time.Minute)
	stop := s.runJobs()
	testwait.Eventually(t, func() error {
		if r := s.rotation("key"); r.Id == "" || r.Next < s.node.clock.Add(30*time.Minute).Unix() {
			return fmt.Errorf("the rotation does not rest: %v", r)
		}
		return nil
	})
	stop()
	k.answer = nil
	s.op(engine.Write, "secret/undelete/key", `{"versions": [1]}`)
	s.later(2 * time.Hour)
	if after := s.awaitRotation("key", "first"); after != k.password {
		t.Error("the target takes another value than the current one")
	}
}

// While the new value was tested, the secret was purged and written again. Then there was nothing
// to promote: that failed each second, and the service was asked each time.
func TestAValueThatIsGoneIsTakenBack(t *testing.T) {
	t.Parallel()
	s, k := setUpKeeper(t)
	k.answer = func(step string, _ int) int {
		if step == "test" {
			s.op(engine.Delete, "secret/metadata/key", "")
			s.must(engine.Write, "secret/data/key", classed("anew", conclavev1.Class_CLASS_PASSWORD))
		}
		return 0
	}
	s.op(engine.Write, "sys/rotation/rotate/secret/key", "")
	s.awaitStep("key", "")
	if k.password != "anew" {
		t.Errorf("the target takes %q", k.password)
	}
}

// What can never be rotated was tried twice a minute for ever, with an event each time.
func TestFailedRotationsBeginEverMoreRarely(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.op(engine.Write, "sys/policies/password/gone", `{"policy": "length = 20\nrule \"charset\" { charset = \"abcdefgh\" }"}`)
		s.op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1d", "rotator": "generate", "password_policy": "gone"}`)
		s.op(engine.Delete, "sys/policies/password/gone", "")
		s.must(engine.Write, "secret/data/plain", classed("v", conclavev1.Class_CLASS_PASSWORD))
		var last time.Duration
		for range 4 {
			s.op(engine.Write, "sys/rotation/rotate/secret/plain", "")
			s.awaitStep("plain", "")
			if s.why("plain")["failure"] == "" {
				t.Fatal("a secret was rotated without its password policy")
			}
			rest := time.Unix(s.rotation("plain").Next, 0).Sub(s.node.clock)
			if rest <= last {
				t.Errorf("after one more failure the pause is %v, and it was %v", rest, last)
			}
			last = rest
		}
		s.must(engine.Write, "secret/data/plain", classed("by hand", conclavev1.Class_CLASS_PASSWORD))
		if state := s.why("plain"); state["failure"] != "" {
			t.Errorf("somebody has written a new value, and the state is %v", state)
		}
	})
}

// Until a target has the new password, the policy wanted another one each time it looked.
func TestARotationWaitsForItsTarget(t *testing.T) {
	t.Parallel()
	s, d := setUpSafe(t)
	s.op(engine.Write, "safe/turn/now", "")
	heard := new(hearer)
	server := httptest.NewServer(heard)
	t.Cleanup(server.Close)
	s.op(engine.Write, "sys/webhooks/team", `{"url": "`+server.URL+`", "allow_loopback": true, "events": ["rotation.*"]}`)
	s.op(engine.Write, "sys/rotation/policies/safes", `{"path": "safe/*", "max_age": "1h", "rotator": "safe", "paused": true}`)
	d.mu.Lock()
	first := d.code
	d.jammed = "code"
	d.mu.Unlock()
	s.op(engine.Write, "sys/rotation/rotate/safe/now", "")
	stop := s.runJobs()
	state := func() answer { return s.op(engine.Read, "sys/rotation/why/safe/now", "")["state"].(map[string]any) }
	testwait.Eventually(t, func() error {
		if now, next := s.codes(); now != first || next == "" || state()["step"] != "set" {
			return fmt.Errorf("no change is on its way: %v", state())
		}
		return nil
	})
	d.mu.Lock()
	d.jammed = ""
	d.mu.Unlock()
	testwait.Eventually(t, func() error {
		if _, next := s.codes(); next != "" {
			return errors.New("the change is not made yet")
		}
		return nil
	})
	stop()
	s.later(time.Minute)
	defer s.runJobs()()
	testwait.Eventually(t, func() error { return heard.says("rotation.finished", "safe/now") })
	if now, _ := s.codes(); now == first || now != d.code {
		t.Error("the safe has another code than the state")
	}
}

// Random passwords for everything are no order to lock people out of their databases.
func TestOnlyTheirOwnRotatorChangesPasswordsAtDatabases(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s, d := setUpSafe(t)
		s.op(engine.Write, "safe/turn/now", "")
		first := d.code
		s.op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1h", "rotator": "generate"}`)
		defer s.runJobs()()
		testwait.Eventually(t, func() error {
			state := s.op(engine.Read, "sys/rotation/why/safe/now", "")["state"].(map[string]any)
			if state["obstacle"] == "" || !strings.Contains(s.journal(), "sys/rotation/overdue") {
				return fmt.Errorf("nobody hears of it: %v", state)
			}
			return nil
		})
		if d.code != first {
			t.Error("the password was changed")
		}
	})
}

// Who may not read what describes a secret does not hear whether there is one, and who may write
// some fields only may not replace the value.
func TestRotationAsksForRightsOnTheSecret(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d", "rotator": "generate"}`)
	s.must(engine.Write, "secret/data/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
	s.op(engine.Write, "sys/policies/acl/some", `{"policy": "path \"sys/rotation/*\" { capabilities = [\"read\", \"update\", \"create\"] }\n`+
		`path \"secret/data/db\" { capabilities = [\"update\"]\n denied_parameters = { \"data\" = [] } }"}`)
	token := s.token(&conclavev1.CreateTokenRequest{Policies: []string{"some"}}).Token
	for _, path := range []string{"why/secret/db", "why/secret/none", "impact/secret/none"} {
		if _, err := s.as(token, engine.Read, "sys/rotation/"+path, ""); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if _, err := s.as(token, engine.Write, "sys/rotation/rotate/secret/db", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("a rotation by somebody who may not write the value: %v", err)
	}
}
