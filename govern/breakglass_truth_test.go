package govern_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func resume(r *scenario.Incident, said *conclavev1.OrderStatement) string {
	r.Helper()
	r.Alice.Op(engine.Write, scenario.OrdersPath+"/"+said.Id+"/resume", "")
	return r.Finish(said)
}

// The order knew only the accessors, so the holder logged in again and read the new value.
func TestDisabledTokensCannotLogInAgain(t *testing.T) {
	t.Parallel()
	for _, selector := range []string{"token=ID", "read=secret/ci/prod since=2020-01-01"} {
		for _, logsOut := range []bool{false, true} {
			t.Run(fmt.Sprint(selector, logsOut), func(t *testing.T) {
				t.Parallel()
				r := scenario.NewIncident(t)
				login := r.RunnerLogin()
				token, _ := login()
				r.Served(token, "ci/prod")
				selector := strings.Replace(selector, "ID", accessorOf(r, token), 1)
				if r.Services.Readers.HandOver(t.Context()); logsOut {
					r.By(token).Op(engine.Write, "auth/token/revoke-self", "")
				}
				if warnings := r.PlanOf(selector, order.Revoke, order.Rotate).Warnings; !strings.Contains(fmt.Sprint(warnings), "log in again") {
					t.Errorf("without disable, the warnings are %q", warnings)
				}
				said := r.Activate(scenario.Statement(selector, order.Revoke, order.Disable))
				if _, err := login(); !fault.Is(err, fault.Denied) {
					t.Errorf("a login after the last approval: %v", err)
				}
				r.Advance(time.Minute)
				if got := r.Finish(said); !strings.Contains(got, "entity:done") {
					t.Errorf("the targets are %s", got)
				}
				if _, err := login(); !fault.Is(err, fault.Denied) {
					t.Errorf("a login after the order is done: %v", err)
				}
				r.Undo(said)
				if again, err := login(); err != nil || !r.Served(again, "ci/prod") {
					t.Errorf("a login after the undo: %v", err)
				}
			})
		}
	}
}

func TestPlanWarnsOfTokensWithoutEntity(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	x := r.NamedToken("x", "ci")
	if got := r.LeftOut("token="+x.Accessor, "no-entity"); got != x.Accessor+": x\n" {
		t.Errorf("got %q", got)
	}
}

// A term about labels dropped everything without that label, and said nothing.
func TestOrdersListWhatLacksALabel(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
	r.Op(engine.Write, "old/a", `{"password": "first"}`)
	r.Op(engine.Write, "old/db", `{"password": "first"}`)
	r.Must(engine.Write, "secret/data/ci/plain", scenario.Classed("first", conclavev1.Class_CLASS_PASSWORD))
	r.Policy("old", `path "old/*" { capabilities = ["read"] }`)
	token := r.NamedToken("runner", "ci", "old")
	r.By(token.Token).Op(engine.Read, "old/db", "")
	selector := "token=" + token.Accessor + " environment=PROD"
	const want = "old/db: no environment; a selected caller has read it\nold/a: no environment\nsecret/ci/plain: no environment\n"
	if got := r.LeftOut(selector, "missing-label"); got != want {
		t.Errorf("the plan leaves out %q", got)
	}
	if p := r.PlanOf(selector); scenario.DescribeTargets(p.Targets, false) != "runner secret/ci/prod" || !strings.Contains(fmt.Sprint(p.Warnings), "have read 1.") {
		t.Errorf("the plan has %q, and the warnings %q", scenario.DescribeTargets(p.Targets, false), p.Warnings)
	}
	said := r.Activate(scenario.Statement(selector, order.Quarantine))
	r.Finish(said)
	if got := scenario.ExclusionsIn(r.Alice.Op(engine.Read, scenario.OrdersPath+"/"+said.Id, ""), "missing-label"); got != want {
		t.Errorf("the order leaves out %q", got)
	}
}

// The order rotated by the policy of the caller that it shut out, and sent them the new password.
func TestOrdersSuspendTheWebhooksOfTheirTargets(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hook, policy bool
		want         string
	}{
		"both":    {true, true, "lead:done rotation-policy:done secret/ci/dev:done secret/ci/prod:manual webhook:done"},
		"webhook": {true, false, "lead:done secret/ci/dev:done secret/ci/prod:manual webhook:done"},
		"policy":  {false, true, "lead:done rotation-policy:done secret/ci/dev:done secret/ci/prod:manual"},
		"neither": {false, false, "lead:done secret/ci/dev:done secret/ci/prod:done"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := scenario.NewIncident(t)
			r.Policy("lead", `path "sys/webhooks/*" { capabilities = ["update", "sudo"] }
				path "sys/rotation/policies/*" { capabilities = ["update", "sudo"] }`)
			lead, service := r.NamedToken("lead", "lead", "ci"), scenario.ReceiveSteps(t)
			by := map[bool]*scenario.Stage{true: r.By(lead.Token), false: r.Stage}
			by[c.hook].AddWebhook("theirs", service.URL+"/private")
			by[c.policy].Op(engine.Write, "sys/rotation/policies/theirs", `{"path": "secret/ci/prod", "max_age": "900d", "rotator": "webhook", "webhook": "theirs"}`)
			selector, trusted := "token="+lead.Accessor, !c.hook && !c.policy
			plan := r.PlanOf(selector).String()
			if _, recipients, _ := strings.Cut(plan, "recipients"); strings.Contains(recipients, service.URL) != trusted || !strings.Contains(plan, "theirs") || strings.Contains(plan, "private") {
				t.Errorf("the plan is %s", plan)
			}
			said := r.Activate(scenario.Statement(selector, order.Revoke, order.Disable, order.Rotate))
			if got := r.Finish(said); got != c.want {
				t.Errorf("the targets are %s", got)
			}
			r.Undo(said)
			if got := resume(r, said); got != c.want || (len(service.All()) > 0) != trusted {
				t.Errorf("after the undo, the targets are %s, and the service has had %d requests", got, len(service.All()))
			}
		})
	}
}

func TestLockListsPoliciesThatStillSendValues(t *testing.T) {
	t.Parallel()
	r := withService(scenario.NewIncident(t), nil)
	if got := r.LeftOut("all", "still-sending", order.Lock); got != "web: webhook keys\n" {
		t.Errorf("got %q", got)
	}
}

// withService has a service rotate secret/web/. Respond returns the status for a step, and
// further fields of the response.
func withService(r *scenario.Incident, respond func(step string) (int, string)) *scenario.Incident {
	var service *scenario.Receiver
	service = scenario.Receive(r.TB.(*testing.T), func(w http.ResponseWriter, _ *http.Request, n int) {
		var in struct {
			ID, Step string
			Pending  json.RawMessage
		}
		_ = json.Unmarshal([]byte(service.All()[n-1].Body), &in)
		status, body := respond(in.Step)
		response := map[string]any{"id": in.ID, "pending": in.Pending}
		_ = json.Unmarshal([]byte(body), &response) // an empty body adds nothing
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(response)
	})
	r.AddWebhook("keys", service.URL)
	r.Op(engine.Write, "sys/rotation/policies/web", `{"path": "secret/web/*", "max_age": "90d", "rotator": "webhook", "webhook": "keys"}`)
	return r
}

func failing(step string, status *atomic.Int32) func(string) (int, string) {
	return func(asked string) (int, string) {
		if asked == step {
			return int(status.Load()), ""
		}
		return http.StatusOK, ""
	}
}

// A service that rejected the revocation of the leaked value left the target done.
func TestRejectedRevocationKeepsTheOrderOpen(t *testing.T) {
	t.Parallel()
	for _, end := range []string{"the service accepts it", "an approver accepts the risk"} {
		t.Run(end, func(t *testing.T) {
			t.Parallel()
			var status atomic.Int32
			status.Store(http.StatusUnauthorized)
			r := withService(scenario.NewIncident(t), failing("finish", &status))
			said := r.Activate(scenario.Statement("path=secret/web/prod", order.Rotate))
			accept := func(by *scenario.Stage) error {
				_, err := by.As("", engine.Write, scenario.OrdersPath+"/"+said.Id+"/accept", `{"reason": "the vendor revoked it"}`)
				return err
			}
			r.AwaitTarget(said, "running", "waiting", "401")
			if end == "the service accepts it" {
				status.Store(http.StatusOK)
				r.Advance(2 * time.Hour)
				r.AwaitTarget(said, "done", "done", "rotated")
				return
			}
			if err := accept(r.Bob.Stage); !fault.Is(err, fault.Precondition) {
				t.Errorf("accepting a running order: %v", err)
			}
			r.Op(engine.Write, "sys/rotation/cancel/secret/web/prod", `{"reason": "the service is gone"}`)
			r.AwaitTarget(said, "residual", "residual", "the service is gone")
			if err := accept(r.Stage); !fault.Is(err, fault.Denied) {
				t.Errorf("an operator who is no approver: %v", err)
			}
			if err := accept(r.Bob.Stage); err != nil {
				t.Fatal(err)
			}
			r.AwaitTarget(said, "done", "accepted", "accepted by bob")
		})
	}
}

func TestResidualTargetEndsWithItsTime(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	until := r.Node.Clock.Add(time.Hour).UTC().Format(time.RFC3339)
	withService(r, func(string) (int, string) { return http.StatusOK, `{"accepted_until": "` + until + `"}` })
	said := r.Activate(scenario.Statement("path=secret/web/prod", order.Rotate))
	r.AwaitTarget(said, "residual", "residual", until)
	r.Advance(time.Hour)
	r.AwaitTarget(said, "done", "done", "expired")
}

// A rotation that was stuck kept the target waiting for a day, although the value was replaced.
func TestManualReplacementSettlesAStuckTarget(t *testing.T) {
	t.Parallel()
	for _, cancels := range []bool{false, true} {
		t.Run(fmt.Sprint("canceled ", cancels), func(t *testing.T) {
			t.Parallel()
			var status atomic.Int32
			status.Store(http.StatusServiceUnavailable)
			r := withService(scenario.NewIncident(t), failing("set", &status))
			said := r.Activate(scenario.Statement("path=secret/web/prod", order.Rotate))
			r.AwaitTarget(said, "running", "waiting", "503")
			if cancels {
				r.Op(engine.Write, "sys/rotation/cancel/secret/web/prod", `{"reason": "the service is down"}`)
				r.AwaitTarget(said, "done", "failed", "canceled")
			}
			r.Op(engine.Write, "secret/data/web/prod", `{"data": {"password": "second"}}`)
			r.Alice.Op(engine.Write, scenario.OrdersPath+"/"+said.Id+"/resume", "")
			r.AwaitTarget(said, "done", "done", "replaced manually")
		})
	}
}

// What an order left to people was forgotten, and any write counted as the replacement.
func TestOnlyANewValueReplacesALeakedOne(t *testing.T) {
	t.Parallel()
	for path, c := range map[string]struct {
		verb       engine.Verb
		at         string
		same, next string
	}{
		"secret/web/prod": {engine.Patch, "secret/data/web/prod", `{"data": {"comment": "leaked"}}`, `{"data": {"password": "second"}}`},
		"secret/web/dev":  {engine.Write, "secret/data/web/dev", `{"data": {"user": "app", "password": "first"}}`, `{"data": {"password": "second"}}`},
		"old/db":          {engine.Write, "old/db", `{"password": "first"}`, `{"password": "second"}`},
		"totp/keys/ann":   {engine.Write, "totp/keys/ann", `{"key": "` + scenario.TOTPSecret + `", "digits": 8}`, `{"key": "` + strings.Repeat("A", 16) + `"}`},
	} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			coretest.InVirtualTime(t, func(t *testing.T) {
				r := scenario.NewIncident(t)
				r.MountTOTP().Op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
				r.Op(engine.Write, "old/db", `{"password": "first"}`)
				said := r.Activate(scenario.Statement("path="+path, order.Rotate))
				r.Finish(said)
				r.Op(c.verb, c.at, c.same)
				if got := resume(r, said); got != path+":manual" {
					t.Errorf("with the same value: %s", got)
				}
				isMarked := func() bool {
					report, _ := r.As("", engine.Read, "sys/rotation/why/"+path, "")
					return strings.Contains(fmt.Sprint(report), "[compromised")
				}
				if !isMarked() {
					t.Error("the report has no note on the leaked secret")
				}
				r.Op(c.verb, c.at, c.next)
				if got := resume(r, said); got != path+":done" || isMarked() {
					t.Errorf("with a new value: %s", got)
				}
			})
		})
	}
}

func TestDismissedMarkIsNoReplacement(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		r := scenario.NewIncident(t)
		said := r.Activate(scenario.Statement("path=secret/web/prod", order.Rotate))
		r.Finish(said)
		r.Op(engine.Write, "sys/inventory/dismiss/secret/web/prod", `{"reason": "a test value"}`)
		if got := resume(r, said); got != "secret/web/prod:skipped" {
			t.Error(got)
		}
	})
}

// Orders raised no events, so a lock by one approver reached nobody.
func TestOrdersRaiseEvents(t *testing.T) {
	t.Parallel()
	r, service := scenario.NewIncident(t), scenario.Receive(t, nil)
	r.AddWebhook("ops", service.URL, "*")
	in := scenario.Statement("all", order.Lock)
	in.Emergency = true
	r.Alice.Approve(r.Propose(in))
	want := []string{"proposed", "approved", "emergency", "activated", "collected", "done"}
	r.Until(func() error {
		var got []string
		for _, x := range service.All() {
			var event struct {
				Type string
				Data map[string]string
			}
			_ = json.Unmarshal([]byte(x.Body), &event)
			if name, ok := strings.CutPrefix(event.Type, "breakglass."); ok && event.Data["incident"] == "INC-7" && event.Data["summary"] == "lock all" {
				got = append(got, name)
			}
		}
		if !slices.Equal(slices.Compact(got), want) { // delivery is at least once
			return fmt.Errorf("the events are %q", got)
		}
		return nil
	})
	registry := prometheus.NewRegistry()
	registry.MustRegister(r.Core)
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	counted := 0
	for _, family := range families {
		for _, m := range family.Metric {
			if family.GetName() == "conclave_breakglass_events_total" {
				counted += int(m.Counter.GetValue())
			}
		}
	}
	if counted != len(want) {
		t.Errorf("the counter has %d events, want %d", counted, len(want))
	}
}

// A mistyped value went unnoticed, because the other values of its term had targets.
func TestPlanWarnsOfValuesThatMatchNothing(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t, database.Engine())
	r.Op(engine.Write, "sys/mounts/db", `{"type": "database"}`)
	x, y, unknown := r.NamedToken("x", "ci"), r.NamedToken("y", "web"), strings.Repeat("0", 32)
	for selector, want := range map[string]string{
		"path=secret/ci path=secret/web/prod":          "",
		"path=secret/ci path=db/static-creds/ap":       "path=db/static-roles/ap",
		"environment=PROD environment=dev owner=ci":    "",
		"environment=prd environment=dev":              "environment=prd",
		"token=" + x.Accessor + " token=" + y.Accessor: "",
		"token=" + x.Accessor + " token=" + unknown:    "token=" + unknown,
		"certificate=car* certificate=runer":           "certificate=runer",
	} {
		var got []string
		for _, warning := range r.PlanOf(selector).Warnings {
			if strings.Contains(warning, "matches nothing") {
				got = append(got, strings.Fields(warning)[2])
			}
		}
		if strings.Join(got, " ") != want {
			t.Errorf("%s: the plan warns of %q, want %q", selector, got, want)
		}
	}
}

// A plan and a dry run counted a connection as rotatable, and the order then failed to rotate it.
func TestPlanPredictsThatAConnectionNeedsSnapshots(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t, database.Engine())
	r.Op(engine.Write, "sys/mounts/db", `{"type": "database"}`)
	r.Op(engine.Write, "db/config/pg", `{"plugin_name": "postgresql", "username": "admin", "password": "first", "verify_connection": false,
		"connection_url": "postgresql://{{username}}:{{password}}@`+scenario.Receive(t, nil).Listener.Addr().String()+`/postgres"}`)
	if got := r.PlanOf("mount=db", order.Rotate).Targets[0]; got.Status != order.Manual || !strings.Contains(got.Detail, "snapshot schedule set") {
		t.Errorf("without a schedule, the target is %v", got)
	}
	r.Op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": 3600, "keep": 2, "directory": %q}`, t.TempDir()))
	if got := r.PlanOf("mount=db", order.Rotate).Targets[0]; got.Status != order.Planned {
		t.Errorf("with a schedule, the target is %v", got)
	}
}

func TestRepeatedTerms(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	teams := map[string]*scenario.Stage{"a": r.NewNamespace("a"), "b": r.NewNamespace("b"), "c": r.NewNamespace("c")}
	x, y, z := r.NamedToken("x", "ci"), r.NamedToken("y", "web"), r.NamedToken("z", "ci", "web")
	r.Served(x.Token, "ci/dev")
	r.Served(y.Token, "web/dev")
	for selector, want := range map[string]string{
		"path=secret/ci/prod path=secret/web":                                 "secret/ci/prod secret/web/dev secret/web/prod",
		"owner=ci owner=WEB environment=prod":                                 "secret/ci/prod secret/web/prod",
		"token=" + x.Accessor + " token=" + y.Accessor + " path=secret/web":   "secret/web/dev secret/web/prod x y",
		"read=secret/ci/dev read=secret/web/dev owner=none since=2020-01-01":  "x y",
		"namespace=a namespace=b":                                             "a/secret b/secret secret/k secret/k",
		"environment=dev environment=dev environment=test path=secret/ci/dev": "secret/ci/dev",
	} {
		plan := r.PlanOf(selector)
		for _, t := range plan.Targets {
			if t.Kind == "mount" {
				t.Id = t.Namespace + "/" + t.Id
			}
		}
		if got := scenario.DescribeTargets(plan.Targets, false); got != want {
			t.Errorf("%s: the plan has %q, want %q", selector, got, want)
		}
	}
	r.Activate(scenario.Statement("path=secret/ci/prod path=secret/web/prod", order.Quarantine))
	r.Activate(scenario.Statement("token="+x.Accessor+" token="+y.Accessor, order.Disable))
	r.Activate(scenario.Statement("namespace=a namespace=b", order.Lock))
	if got := fmt.Sprint(r.Served(z.Token, "ci/prod"), r.Served(z.Token, "web/prod"), r.Served(z.Token, "web/dev"), r.Served(y.Token, "web/dev")); got != "false false true false" {
		t.Error(got)
	}
	for name, team := range teams {
		if _, err := team.Get("k"); (err == nil) != (name == "c") {
			t.Errorf("the namespace %s: %v", name, err)
		}
	}
}

// The lock denied every POST, even those that only compute or look up.
func TestReadOnlyLockAllowsWritesThatChangeNothing(t *testing.T) {
	t.Parallel()
	route := func(pattern string) engine.Route {
		return engine.Handle(engine.Write, pattern, "a test", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
			if pattern == "changes" {
				call.Tx.Put("record", new(engine.Record))
			}
			return new(conclavev1.Nothing), nil
		}).AsReadOnly()
	}
	tool := engine.Engine{Type: "tool", Routes: engine.Settings(impact.Neutral, []engine.Route{route("computes"), route("changes"), route("issues").Issuing()})}
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{tool}}).Unseal()
	r := &scenario.Incident{Stage: &scenario.Stage{Stage: *s, Node: &scenario.Node{Node: s.Node}}}
	r.Alice, r.Bob = r.NewApprover("alice"), r.NewApprover("bob")
	r.Op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2}`)
	r.Op(engine.Write, "sys/mounts/tool", `{"type": "tool"}`)
	r.Activate(scenario.Statement("all", order.ReadOnly))
	for _, c := range []struct {
		path, input string
		denied      bool
	}{
		{"tool/computes", "", false},
		{"sys/tools/hash/sha2-256", `{"input": "YQ=="}`, false},
		{"sys/capabilities-self", `{"paths": ["secret/a"]}`, false},
		{"auth/token/lookup", `{"token": "` + s.Init.RootToken + `"}`, false},
		{"tool/changes", "", true},
		{"tool/issues", "", true},
		{"auth/token/create", "", true},
	} {
		if _, err := r.As("", engine.Write, c.path, c.input); (err != nil) != c.denied || c.denied && !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", c.path, err)
		}
	}
}
