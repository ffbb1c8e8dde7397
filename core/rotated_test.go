package core_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

func classed(value string, class conclavev1.Class) *conclavev1.PutRequest {
	return &conclavev1.PutRequest{
		Value:    &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"user":"app","password":"` + value + `"}`)}},
		Metadata: &conclavev1.Metadata{Class: &class},
	}
}

// stageOf returns the password at a stage of a secret, or why there is none.
func (s *stage) stageOf(path, stage string) (string, error) {
	out, err := s.do(s.request(engine.Read, "secret/data/"+path, &conclavev1.GetRequest{Stage: stage}))
	if err != nil {
		return "", err
	}
	var v struct{ Password string }
	return v.Password, json.Unmarshal(out.(*conclavev1.GetResponse).Value.GetObject(), &v)
}

func (s *stage) why(path string) answer {
	s.Helper()
	return s.op(engine.Read, "sys/rotation/why/secret/"+path, "")["state"].(map[string]any)
}

// awaitStage runs the jobs until the value at a stage is another than before.
func (s *stage) awaitRotation(path, before string) (after string) {
	s.Helper()
	stop := s.runJobs()
	defer stop()
	testwait.Eventually(s, func() error {
		var err error
		if after, err = s.stageOf(path, "current"); err == nil && after == before {
			err = fmt.Errorf("the value is the same: %v", s.why(path))
		}
		return err
	})
	return after
}

func TestSecretsAreRotatedByAge(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.op(engine.Write, "sys/rotation/policies/app", `{"path": "secret/app/*", "max_age": "90d", "grace": "1h", "rotator": "generate"}`)
		s.must(engine.Write, "secret/data/app/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.must(engine.Write, "secret/data/other", classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.node.clock = s.node.clock.Add(89 * 24 * time.Hour)
		if notes := fmt.Sprint(s.why("app/db")["notes"]); notes != "[no-owner]" {
			t.Errorf("a day before it is due: %s", notes)
		}
		s.node.clock = s.node.clock.Add(24 * time.Hour)
		second := s.awaitRotation("app/db", "first")
		if former, err := s.stageOf("app/db", "previous"); err != nil || former != "first" {
			t.Errorf("the former value is %q, %v", former, err)
		}
		if other, _ := s.stageOf("other", "current"); other != "first" {
			t.Error("a secret without a policy was rotated")
		}
		s.node.clock = s.node.clock.Add(time.Hour)
		stop := s.runJobs()
		testwait.Eventually(t, func() error {
			if _, err := s.stageOf("app/db", "previous"); !fault.Is(err, fault.NotFound) {
				return fmt.Errorf("the former value goes on after its grace: %v", err)
			}
			return nil
		})
		stop()
		if now, _ := s.stageOf("app/db", "current"); now != second {
			t.Error("one due time has led to two rotations")
		}
	})
}

// keeper is a service that sets passwords at a target, which takes one of them.
type keeper struct {
	mu       sync.Mutex
	password string
	// former is the password that the last step finish has named.
	former string
	steps  []string
	// answer is the status for a step; 0 means 200.
	answer func(step string, attempt int) int
}

func (k *keeper) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var in struct {
		Step                     string
		Current, Pending, Former struct{ Password string }
	}
	if json.Unmarshal(body, &in) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.steps = append(k.steps, in.Step)
	attempt := 0
	for _, s := range k.steps {
		if s == in.Step {
			attempt++
		}
	}
	if in.Step == "set" {
		k.password = in.Pending.Password
	}
	if in.Step == "finish" {
		k.former = in.Former.Password
	}
	if in.Step == "undo" {
		k.password = in.Current.Password
	}
	if k.answer != nil {
		if status := k.answer(in.Step, attempt); status != 0 {
			w.WriteHeader(status)
		}
	}
}

func setUpKeeper(t *testing.T) (*stage, *keeper) {
	s, k := setUp(t).unseal(), &keeper{password: "first"}
	server := httptest.NewServer(k)
	t.Cleanup(server.Close)
	s.op(engine.Write, "sys/webhooks/keys", `{"url": "`+server.URL+`", "allow_loopback": true}`)
	s.op(engine.Write, "sys/rotation/policies/keys", `{"path": "secret/*", "max_age": "30d", "rotator": "webhook", "webhook": "keys"}`)
	s.must(engine.Write, "secret/data/key", classed("first", conclavev1.Class_CLASS_PASSWORD))
	return s, k
}

func TestAWebhookSetsTheNewValueFirst(t *testing.T) {
	t.Parallel()
	s, k := setUpKeeper(t)
	s.op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
	second := s.awaitRotation("key", "first")
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.password != second || !slices.Equal(k.steps[:3], []string{"create", "set", "test"}) {
		t.Errorf("the target does not have the new value after %v", k.steps)
	}
}

// What the target has not taken never becomes the current value, and the target gets the present
// one back.
func TestARefusedValueIsTakenBack(t *testing.T) {
	t.Parallel()
	s, k := setUpKeeper(t)
	k.answer = func(step string, _ int) int {
		if step == "test" {
			return http.StatusConflict
		}
		return 0
	}
	s.op(engine.Write, "sys/rotation/rotate/secret/key", "")
	stop := s.runJobs()
	defer stop()
	testwait.Eventually(t, func() error {
		if state := s.why("key"); state["step"] != "" || state["failure"] == "" {
			return fmt.Errorf("the rotation goes on: %v", state)
		}
		return nil
	})
	now, _ := s.stageOf("key", "current")
	if _, err := s.stageOf("key", "pending"); !fault.Is(err, fault.NotFound) {
		t.Errorf("there is a pending value: %v", err)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if now != "first" || k.password != "first" {
		t.Errorf("readers get %q, and the target takes %q", now, k.password)
	}
}

func TestExceptionsNeedASecondPerson(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.op(engine.Write, "sys/rotation/policies/all", `{"max_age": "1d"}`)
	s.must(engine.Write, "secret/data/old", classed("first", conclavev1.Class_CLASS_PASSWORD))
	until := s.node.clock.Add(30 * 24 * time.Hour).UTC().Format(time.RFC3339)
	for input, want := range map[string]string{
		`{"reason": "the vendor does it"}`:                                     "expiration time",
		`{"expires": "` + until + `"}`:                                         "reason",
		`{"reason": "x", "expires": "2020-01-01T00:00:00Z"}`:                   "future",
		`{"reason": "x", "expires": "` + until + `", "approved_by": "myself"}`: "taken from their requests",
	} {
		if _, err := s.as("", engine.Write, "sys/rotation/exceptions/secret/old", input); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v", input, err)
		}
	}
	s.op(engine.Write, "sys/rotation/exceptions/secret/old", `{"reason": "the vendor does it", "expires": "`+until+`"}`)
	if _, err := s.as("", engine.Write, "sys/rotation/approve/secret/old", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("who has asked for it approves it: %v", err)
	}
	s.node.clock = s.node.clock.Add(2 * 24 * time.Hour)
	if notes := fmt.Sprint(s.why("old")["notes"]); !strings.Contains(notes, "overdue") {
		t.Errorf("nobody has approved it, and the notes are %s", notes)
	}
	s.issueTo("second").op(engine.Write, "sys/rotation/approve/secret/old", "")
	if notes := fmt.Sprint(s.why("old")["notes"]); !strings.Contains(notes, "exempt") || strings.Contains(notes, "overdue") {
		t.Errorf("it is approved, and the notes are %s", notes)
	}
	s.node.clock = s.node.clock.Add(30 * 24 * time.Hour)
	if notes := fmt.Sprint(s.why("old")["notes"]); !strings.Contains(notes, "overdue") {
		t.Errorf("it has expired, and the notes are %s", notes)
	}
}

// What engines rotate by themselves follows the policies, too.
func TestPoliciesRotateAtTargets(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		s, d := setUpSafe(t)
		s.op(engine.Write, "safe/turn/now", "")
		first := d.code
		s.op(engine.Write, "sys/rotation/policies/safes", `{"path": "safe/*", "max_age": "1h", "rotator": "safe"}`)
		stop := s.runJobs()
		defer stop()
		testwait.Eventually(t, func() error {
			if now, next := s.codes(); now == first || next != "" {
				return fmt.Errorf("the code is %q, as before, or %q", now, next)
			}
			return nil
		})
	})
}

// Three programs have read the secret, and one of them is silent from then on. The former value
// goes on for it until its time is up, and people hear who it is.
func TestTheFormerValueWaitsForItsReaders(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	heard := new(hearer)
	server := httptest.NewServer(heard)
	t.Cleanup(server.Close)
	s.op(engine.Write, "sys/webhooks/team", `{"url": "`+server.URL+`", "allow_loopback": true, "events": ["rotation.*"]}`)
	s.op(engine.Write, "sys/policies/acl/app", `{"policy": "path \"secret/data/*\" { capabilities = [\"read\"] }"}`)
	s.op(engine.Write, "sys/rotation/policies/app", `{"path": "secret/*", "max_age": "90d", "grace": "10h", "rotator": "generate"}`)
	s.must(engine.Write, "secret/data/db", classed("first", conclavev1.Class_CLASS_PASSWORD))
	var programs []*stage
	for _, name := range []string{"billing", "orders", "legacy"} {
		programs = append(programs, s.by(s.token(&conclavev1.CreateTokenRequest{Policies: []string{"app"}, DisplayName: name}).Token))
	}
	read := func(by ...*stage) {
		t.Helper()
		for _, p := range by {
			if _, err := p.stageOf("db", ""); err != nil {
				t.Fatal(err)
			}
		}
		s.core.HandOverReaders(t.Context())
	}
	work := func(after time.Duration, until func() error) {
		t.Helper()
		s.later(after)
		stop := s.runJobs()
		defer stop()
		testwait.Eventually(t, until)
	}
	read(programs...)
	s.op(engine.Write, "sys/rotation/rotate/secret/db", "")
	s.awaitRotation("db", "first")
	read(programs[:2]...)
	former := func() error {
		_, err := s.stageOf("db", "previous")
		return err
	}
	work(6*time.Hour, func() error { return heard.says("rotation.waiting", "legacy") })
	if err := former(); err != nil {
		t.Errorf("the former value ends before its time, while a program uses it: %v", err)
	}
	work(5*time.Hour, func() error { return heard.says("rotation.stragglers", "legacy") })
	if err := former(); !fault.Is(err, fault.NotFound) {
		t.Errorf("the former value after its time: %v", err)
	}
	for _, event := range []string{"begun", "promoted", "waiting", "stragglers", "finished"} {
		if !strings.Contains(s.journal(), "sys/rotation/"+event) {
			t.Errorf("the audit log lacks the event %s", event)
		}
	}
	if strings.Contains(heard.all(), "billing") {
		t.Errorf("a program that has the new value is named: %s", heard.all())
	}

	s.op(engine.Write, "sys/rotation/rotate/secret/db", "")
	second, _ := s.stageOf("db", "")
	s.awaitRotation("db", second)
	read(programs...)
	work(2*time.Minute, func() error {
		if err := former(); !fault.Is(err, fault.NotFound) {
			return fmt.Errorf("all programs have the new value, and the former one goes on: %v", err)
		}
		return nil
	})
}

// hearer keeps the events that it gets.
type hearer struct {
	mu     sync.Mutex
	events []string
}

func (h *hearer) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	h.mu.Lock()
	defer h.mu.Unlock()
	h.events = append(h.events, string(body))
}

func (h *hearer) all() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return strings.Join(h.events, "\n")
}

func (h *hearer) says(event, name string) error {
	for _, e := range strings.Split(h.all(), "\n") {
		if strings.Contains(e, `"`+event+`"`) && strings.Contains(e, name) {
			return nil
		}
	}
	return fmt.Errorf("no event %s names %s: %s", event, name, h.all())
}
