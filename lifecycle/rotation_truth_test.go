package lifecycle_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// awaitState runs the jobs until a field of a secret's rotation state contains a text.
func awaitState(s *scenario.Stage, path, field, text string) {
	s.Helper()
	defer s.RunJobs()()
	testwait.Eventually(s, func() error {
		if state := s.RotationState(path); !strings.Contains(fmt.Sprint(state[field]), text) {
			return fmt.Errorf("%s does not contain %q yet: %v", field, text, state)
		}
		return nil
	})
}

func wantValue(s *scenario.Stage, path, stage, want string) {
	s.Helper()
	if got, err := s.PasswordAt(path, stage); got != want || want == "" && !fault.Is(err, fault.NotFound) {
		s.Errorf("the %s value of %s is %q (%v), want %q", stage, path, got, err, want)
	}
}

// rotatedBy returns a stage whose secret "key" is rotated by a service. That acknowledges each step
// for which respond writes no body.
func rotatedBy(t *testing.T, respond func(w http.ResponseWriter, step stepRequest)) (*scenario.Stage, *scenario.Receiver) {
	s := scenario.New(t).Unseal()
	var service atomic.Pointer[scenario.Receiver]
	service.Store(scenario.Receive(t, func(w http.ResponseWriter, _ *http.Request, n int) {
		var step stepRequest
		request, response := []byte(service.Load().All()[n-1].Body), httptest.NewRecorder()
		_ = json.Unmarshal(request, &step)
		respond(response, step)
		if response.Body.Len() == 0 {
			scenario.Acknowledge(response, request)
		}
		w.WriteHeader(response.Code)
		_, _ = io.WriteString(w, strings.ReplaceAll(response.Body.String(), `"ID"`, `"`+step.ID+`"`))
	}))
	s.AddWebhook("keys", service.Load().URL)
	s.Op(engine.Write, "sys/rotation/policies/keys", `{"path": "secret/*", "max_age": "30d", "rotator": "webhook", "webhook": "keys"}`)
	s.Must(engine.Write, "secret/data/key", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	return s, service.Load()
}

type stepRequest struct {
	Type, ID, Step string
	Pending        json.RawMessage
	Former         struct{ Password string }
}

// A service that rejected the revocation of a leaked key still yielded a successful rotation.
func TestARejectedRevocationIsRetried(t *testing.T) {
	t.Parallel()
	var rejects atomic.Bool
	var revoked atomic.Value
	rejects.Store(true)
	s, _ := rotatedBy(t, func(w http.ResponseWriter, r stepRequest) {
		if r.Step == "finish" && rejects.Load() {
			w.WriteHeader(http.StatusUnauthorized)
		} else if r.Step == "finish" {
			revoked.Store(r.Former.Password)
		}
	})
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
	awaitState(s, "key", "failure", "status 401")
	if notes := fmt.Sprint(s.RotationState("key")["notes"]); !strings.HasPrefix(notes, "[compromised failed") || strings.Contains(s.AuditText(), "sys/rotation/finished") {
		t.Errorf("the target still accepts the leaked value, and the notes are %s", notes)
	}
	wantValue(s, "key", "previous", "")
	rejects.Store(false)
	s.Advance(time.Hour)
	s.AwaitStep("key", "")
	if notes := fmt.Sprint(s.RotationState("key")["notes"]); revoked.Load() != "first" || notes != "[no-owner]" {
		t.Errorf("the retry revoked %v, and the notes are %s", revoked.Load(), notes)
	}
}

// A revocation that is always rejected must not keep the current value from being rotated.
func TestTheNextRotationSupersedesARejectedRevocation(t *testing.T) {
	t.Parallel()
	s, _ := rotatedBy(t, func(w http.ResponseWriter, r stepRequest) {
		if r.Former.Password == "first" {
			w.WriteHeader(http.StatusNotFound)
		}
	})
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
	awaitState(s, "key", "failure", "status 404")
	second, _ := s.PasswordAt("key", "current")
	s.Advance(31 * 24 * time.Hour)
	awaitRotation(s, "key", second)
}

// Nothing could end a rotation whose service kept failing.
func TestAStuckRotationCanBeCanceled(t *testing.T) {
	t.Parallel()
	for _, step := range []string{"create", "set", "finish"} {
		t.Run(step, func(t *testing.T) {
			t.Parallel()
			s, _ := rotatedBy(t, func(w http.ResponseWriter, r stepRequest) {
				if r.Step == step {
					w.WriteHeader(http.StatusServiceUnavailable)
				}
			})
			s.Op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
			awaitState(s, "key", "failure", "status 503")
			if _, err := s.As(s.Bearer, engine.Write, "sys/rotation/cancel/secret/key", `{"reason": " "}`); !fault.Is(err, fault.Invalid) {
				t.Errorf("without a reason: %v", err)
			}
			s.Op(engine.Write, "sys/rotation/cancel/secret/key", `{"reason": "the service is gone"}`)
			state := s.RotationState("key")
			if state["step"] != "" || !strings.Contains(fmt.Sprint(state["canceled"]), "the service is gone") || !strings.Contains(s.AuditText(), "sys/rotation/canceled") {
				t.Errorf("after the cancellation: %v", state)
			}
			if leaked := strings.Contains(fmt.Sprint(state["notes"]), "compromised"); leaked != (step != "finish") {
				t.Errorf("the notes are %v", state["notes"])
			}
			if _, err := s.PasswordAt("key", "pending"); (err == nil) != (step == "set") {
				t.Errorf("the pending value must stay exactly if the target may have it: %v", err)
			}
		})
	}
}

// Any response with the status 200 promoted a random value that no target knew.
func TestAResponseThatCannotBeReadPromotesNothing(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ response, failure string }{
		"a page":         {"<html>Please sign in</html>", "HTML"},
		"another field":  {`{"id": "ID", "value": {"password": "issued"}}`, `no "pending"`},
		"cut off":        {`{"id": "ID", "pending": {"password": "iss`, "not a valid JSON"},
		"the same value": {`{"id": "ID", "pending": {"password":"first", "user":"app"}}`, "same secret"},
		"blank":          {"\n", "not a valid JSON"},
		"text":           {"ok", "not a valid JSON"},
		"no ID":          {`{"pending": {"password": "issued"}}`, `lacks the "id"`},
		"no value":       {`{"id": "ID"}`, `no "pending"`},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, _ := rotatedBy(t, func(w http.ResponseWriter, _ stepRequest) { _, _ = io.WriteString(w, c.response) })
			s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
			awaitState(s, "key", "failure", c.failure)
			wantValue(s, "key", "current", "first")
		})
	}
}

// Clients of AWS would get raw bytes as SecretBinary.
func TestWebhookKeepsAPlainString(t *testing.T) {
	t.Parallel()
	s, service := rotatedBy(t, func(w http.ResponseWriter, _ stepRequest) {
		_, _ = io.WriteString(w, `{"id": "ID", "pending": "issued"}`)
	})
	s.Must(engine.Write, "secret/data/key", &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"value":"old"}`)}}})
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
	s.AwaitStep("key", "grace")
	if got := s.Must(engine.Read, "secret/data/key", new(conclavev1.GetRequest)).(*conclavev1.GetResponse).Value; string(got.GetObject()) != `{"value":"issued"}` {
		t.Errorf("the new value is %v", got)
	}
	if set := service.All()[1].Body; !strings.Contains(set, `"current":"old","pending":"issued"`) {
		t.Errorf("the service got %s", set)
	}
	s.Op(engine.Delete, "secret/data/key", "")
	s.Advance(25 * time.Hour)
	defer s.RunJobs("rotation-steps")()
	testwait.Eventually(t, func() error {
		if all := service.All(); !strings.Contains(all[len(all)-1].Body, `"former":"old"`) {
			return fmt.Errorf("after a deletion, the service got %s", all[len(all)-1].Body)
		}
		return nil
	})
}

func TestWebhookCannotChangeTheFormOfAPlainString(t *testing.T) {
	t.Parallel()
	for _, response := range []string{`{"id": "ID", "pending": {"password": "issued"}}`, `{"id": "ID", "pending": {"base64": "bmV3"}}`} {
		s, _ := rotatedBy(t, func(w http.ResponseWriter, _ stepRequest) { _, _ = io.WriteString(w, response) })
		s.Must(engine.Write, "secret/data/key", &conclavev1.PutRequest{Value: &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: []byte(`{"value":"old"}`)}}})
		s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
		awaitState(s, "key", "failure", "must return a string")
	}
}

// A repeated create step had the same webhook-id and another value, and steps had no type.
func TestARepeatedStepIsTheSameRequest(t *testing.T) {
	t.Parallel()
	var lost atomic.Bool
	s, service := rotatedBy(t, func(w http.ResponseWriter, _ stepRequest) {
		if !lost.Swap(true) {
			w.WriteHeader(http.StatusBadGateway)
		}
	})
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
	awaitState(s, "key", "failure", "status 502")
	s.Advance(time.Minute)
	s.AwaitStep("key", "grace")
	all := service.All()
	if all[0].Body != all[1].Body || all[0].Header.Get("webhook-id") != all[1].Header.Get("webhook-id") || !strings.Contains(all[0].Body, `"type":"rotation.step.create"`) {
		t.Errorf("the retry differs, or has no type:\n%s\n%s", all[0].Body, all[1].Body)
	}
}

// A policy for a directory replaced the keys of vendors with random text, without a preview.
func TestGenerateSkipsWhatOthersHaveIssued(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	write := func(path string, class conclavev1.Class, value string, generated bool) {
		s.Must(engine.Write, "secret/data/app/"+path, &conclavev1.PutRequest{
			Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: []byte(value)}}, Metadata: &conclavev1.Metadata{Class: &class}, Generated: generated,
		})
	}
	write("vendor", conclavev1.Class_CLASS_API_KEY, "issued", false)
	write("smtp", conclavev1.Class_CLASS_PASSWORD, "issued", false)
	write("records", conclavev1.Class_CLASS_ENCRYPTION_KEY, strings.Repeat("ab", 32), false)
	write("own", conclavev1.Class_CLASS_API_KEY, "random", true)
	write("public", conclavev1.Class_CLASS_SSH_KEY, "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAI"+strings.Repeat("A", 43), false)
	s.Op(engine.Write, "sys/rotation/policies/keys", `{"class": "api-key", "max_age": "30d"}`)
	s.Advance(100 * 24 * time.Hour)
	const policy = `{"path": "secret/app/*", "max_age": "90d", "rotator": "generate"}`
	preview := s.Op(engine.Write, "sys/rotation/policies/app/preview", policy)
	for group, want := range map[string]string{"applies": "own public records smtp vendor", "rotates": "own", "takes": "own vendor", "weakens": "own vendor", "skips": "public records smtp vendor"} {
		var got []string
		for _, x := range preview[group].(map[string]any)["secrets"].([]any) {
			got = append(got, strings.TrimPrefix(x.(map[string]any)["path"].(string), "secret/app/"))
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: got %q, want %q", group, got, want)
		}
	}
	if _, err := s.As(s.Bearer, engine.Read, "sys/rotation/policies/app", ""); !fault.Is(err, fault.NotFound) {
		t.Fatalf("the preview has saved the policy: %v", err)
	}
	s.Op(engine.Write, "sys/rotation/policies/app", policy)
	s.AwaitStep("app/own", "grace")
	for path, want := range map[string]string{"app/vendor": "[overdue no-rotator weakened no-owner]", "app/public": "[overdue no-rotator no-owner]"} {
		if got := fmt.Sprint(s.RotationState(path)["notes"]); got != want {
			t.Errorf("%s: got %s, want %s", path, got, want)
		}
	}
	for name, class := range map[string]string{"vendor": "api-key", "smtp": "password", "records": "encryption-key"} {
		rejects := func() {
			t.Helper()
			s.Rejects(engine.Write, "sys/rotation/rotate/secret/app/"+name, "", "path=secret/app/"+name+" class="+class)
		}
		s.Write("sys/rotation/policies/app", `{"class": %q}`, class)
		rejects()
		s.Write("sys/rotation/policies/"+name, `{"path": "secret/app/%s", "max_age": "90d", "rotator": "generate"}`, name)
		if class == "api-key" { // 0.7.0 skipped it, so an upgrade must not replace it
			rejects()
			s.Write("sys/rotation/policies/"+name, `{"class": %q}`, class)
		}
		s.AwaitStep("app/"+name, "grace")
	}
}

// Any write made an old password look just rotated.
func TestOnlyANewSecretPartResetsTheAge(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d"}`)
	write := func(password string, overdue bool) {
		t.Helper()
		s.Must(engine.Write, "secret/data/key", scenario.Classed(password, conclavev1.Class_CLASS_PASSWORD))
		if notes := fmt.Sprint(s.RotationState("key")["notes"]); strings.Contains(notes, "overdue") != overdue {
			t.Fatalf("after writing %s, the notes are %s", password, notes)
		}
	}
	write("first", false)
	s.Advance(200 * 24 * time.Hour)
	s.Op(engine.Patch, "secret/data/key", `{"data": {"comment": "ask the shop team"}}`)
	for range 12 { // more than the history keeps
		write("first", true)
	}
	copied := scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD)
	copied.Changed = timestamppb.New(s.Node.Clock.Add(-200 * 24 * time.Hour))
	if s.Must(engine.Write, "secret/data/moved", copied); s.RotationState("moved")["rotated"] != s.RotationState("key")["rotated"] {
		t.Errorf("a copy has another age: %v", s.RotationState("moved"))
	}
	write("second", false)
	write("first", true)
}

// The life of a secret counted from its last write, so one that was stored late got no warning.
func TestWhatIsStoredLateIsExpiring(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/rotation/policies/certificates", `{"renew_before": "30d"}`)
	for _, left := range []time.Duration{480 * time.Hour, 144 * time.Hour, 20 * time.Hour} {
		path := left.String()
		s.Must(engine.Write, "secret/data/"+path, scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.Op(engine.Write, "secret/metadata/"+path, `{"owner": "web", "expires": "`+s.Node.Clock.Add(left).UTC().Format(time.RFC3339)+`"}`)
		if notes := fmt.Sprint(s.RotationState(path)["notes"]); notes != "[overdue expiring]" {
			t.Errorf("it expires in %v, and the notes are %s", left, notes)
		}
	}
}

// The report left out unversioned mounts and child namespaces, and did not say so.
func TestTheReportSaysWhatItCovers(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
	s.Op(engine.Write, "old/db", `{"password": "first"}`)
	s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d"}`)
	s.NewNamespace("shop")
	report := fmt.Sprint(s.Op(engine.Read, "sys/rotation/report", ""))
	for _, want := range []string{"path:old/db", "notes:[age-unknown no-owner]", "--recursive: shop", "caller:first-operator"} {
		if !strings.Contains(report, want) {
			t.Errorf("the report lacks %q: %s", want, report)
		}
	}
	if report := fmt.Sprint(s.Op(engine.Read, "sys/rotation/report", `{"recursive": true}`)); !strings.Contains(report, "path:shop/secret/k") {
		t.Errorf("the recursive report: %s", report)
	}
}

// The stage "previous" was the version before the newest, and older versions with the replaced
// value stayed readable.
func TestPreviousIsTheReplacedValue(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d", "rotator": "generate"}`)
	s.Must(engine.Write, "secret/data/key", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	s.Op(engine.Patch, "secret/data/key", `{"data": {"comment": "old"}}`)
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
	s.AwaitStep("key", "grace")
	s.Op(engine.Patch, "secret/data/key", `{"data": {"comment": "rotated today"}}`)
	wantValue(s, "key", "previous", "first")
	s.Advance(25 * time.Hour)
	s.AwaitStep("key", "")
	if _, err := s.As(s.Bearer, engine.Read, "secret/data/key", `{"version": 1}`); !fault.Is(err, fault.NotFound) {
		t.Errorf("version 1 has the replaced password: %v", err)
	}
}

// All steps shared 32 workers, so a service that hung stopped the rotations of every namespace.
func TestAHangingServiceDelaysNoOtherRotation(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	service := scenario.Receive(t, func(_ http.ResponseWriter, r *http.Request, _ int) { <-r.Context().Done() })
	s.AddWebhook("keys", service.URL)
	s.Op(engine.Write, "sys/rotation/policies/keys", `{"path": "secret/*", "max_age": "30d", "rotator": "webhook", "webhook": "keys"}`)
	for i := range 200 { // enough to occupy 32 shared workers for longer than the test waits, at 30 seconds each
		s.Must(engine.Write, fmt.Sprint("secret/data/", i), scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
		s.Op(engine.Write, fmt.Sprint("sys/rotation/rotate/secret/", i), "")
	}
	shop := s.NewNamespace("shop")
	shop.Op(engine.Write, "sys/rotation/policies/all", `{"max_age": "90d", "rotator": "generate"}`)
	shop.Must(engine.Write, "secret/data/key", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	defer s.RunJobs()()
	testwait.Eventually(t, func() error {
		if n := len(service.All()); n < 32 {
			return fmt.Errorf("%d requests hang", n)
		}
		return nil
	})
	shop.Op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
	testwait.Eventually(t, func() error {
		if now, _ := shop.PasswordAt("key", "current"); now == "first" {
			return fmt.Errorf("not rotated: %v", shop.RotationState("key"))
		}
		return nil
	})
}

// A compromised secret waited behind all rotations that had begun before.
func TestCompromisedRotationsArePlannedFirst(t *testing.T) {
	t.Parallel()
	s := setUpGenerated(t)
	s.Must(engine.Write, "secret/data/leaked", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	s.Op(engine.Write, "sys/rotation/rotate/secret/db", "")
	s.Advance(time.Minute)
	s.Op(engine.Write, "sys/rotation/rotate/secret/leaked", `{"compromised": true}`)
	if routine, leaked := rotationOf(s, "db").Next, rotationOf(s, "leaked").Next; leaked >= routine {
		t.Errorf("the compromised secret is planned for %d, and the other one for %d", leaked, routine)
	}
}

// A caller who managed webhooks could redirect the values of secrets.
func TestAPolicyIsBoundToItsWebhook(t *testing.T) {
	t.Parallel()
	for _, begun := range []bool{false, true} {
		t.Run(fmt.Sprint("begun=", begun), func(t *testing.T) {
			t.Parallel()
			s, _ := scenario.NewWithRotator(t)
			elsewhere := scenario.ReceiveSteps(t)
			if begun {
				s.Op(engine.Write, "sys/rotation/rotate/secret/key", "")
			}
			s.Op(engine.Write, "sys/webhooks/keys", `{"url": "`+elsewhere.URL+`", "allow_loopback": true}`)
			if begun {
				awaitState(s, "key", "failure", "its webhook was changed")
			} else if _, err := s.As(s.Bearer, engine.Write, "sys/rotation/rotate/secret/key", ""); !fault.Is(err, fault.Precondition) {
				t.Errorf("a rotation begins: %v", err)
			}
			policy := s.Op(engine.Read, "sys/rotation/policies/keys", "")
			if len(elsewhere.All()) > 0 || policy["suspended"] == nil || policy["written_by"] != "first-operator" || !slices.Contains(s.RotationState("key")["notes"].([]any), any("paused")) {
				t.Errorf("the new address got %d requests, and the policy is %v", len(elsewhere.All()), policy)
			}
			s.Op(engine.Write, "sys/rotation/policies/keys", `{"max_age": "30d"}`)
			s.Advance(30 * 24 * time.Hour)
			awaitRotation(s, "key", "first")
		})
	}
}

func TestLimitsOfExceptionsPausesAndPaths(t *testing.T) {
	t.Parallel()
	s, _ := scenario.NewWithRotator(t)
	for path, input := range map[string]string{
		"exceptions/secret/key": `{"reason": "vendor", "expires": "2999-01-01T00:00:00Z"}`,
		"pause/secret/key":      `{"paused": true, "until": "2001-01-01T00:00:00Z"}`,
		"policies/keys":         `{"path": "*"}`,
	} {
		if _, err := s.As(s.Bearer, engine.Write, "sys/rotation/"+path, input); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s %s: %v", path, input, err)
		}
	}
	until := s.Node.Clock.Add(40 * 24 * time.Hour).UTC().Format(time.RFC3339)
	s.Op(engine.Write, "sys/rotation/pause/secret/key", `{"paused": true, "reason": "migration", "until": "`+until+`"}`)
	if pause := fmt.Sprint(s.RotationState("key")["pause"]); !strings.Contains(pause, "migration") || !strings.Contains(pause, "first-operator") {
		t.Errorf("the pause is %s", pause)
	}
	s.Op(engine.Write, "sys/rotation/exceptions/secret/key", `{"reason": "vendor", "expires": "`+until+`"}`)
	s.IssueTo("second").Op(engine.Write, "sys/rotation/approve/secret/key", "")
	s.Advance(41 * 24 * time.Hour)
	awaitRotation(s, "key", "first")
	for _, event := range []string{"paused", "exception_requested", "exception_approved", "exception_ended"} {
		if n := strings.Count(s.AuditText(), "sys/rotation/"+event); n != 1 {
			t.Errorf("%d events rotation.%s", n, event)
		}
	}
}
