package core_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func (r *response) planOf(selector string, actions ...string) *conclavev1.Plan {
	r.Helper()
	in := &conclavev1.PlanRequest{Selector: strings.Fields(selector), Actions: actions}
	return r.alice.must(engine.Read, "sys/breakglass/plan", in).(*conclavev1.Plan)
}

// exclusionsIn lists the items that a plan or order leaves out for a reason, as "ID: DETAIL" lines.
func exclusionsIn(a answer, reason string) (text string) {
	all, _ := a["exclusions"].([]any)
	for _, x := range all {
		if x := x.(map[string]any); x["reason"] == reason {
			for _, item := range x["items"].([]any) {
				text += fmt.Sprintf("%s: %s\n", item.(map[string]any)["id"], item.(map[string]any)["detail"])
			}
		}
	}
	return text
}

func (r *response) leftOut(selector, reason string, actions ...string) string {
	r.Helper()
	input, _ := json.Marshal(map[string]any{"selector": strings.Fields(selector), "actions": actions})
	return exclusionsIn(r.alice.op(engine.Read, "sys/breakglass/plan", string(input)), reason)
}

func (r *response) targetsOf(said *conclavev1.OrderStatement) []*conclavev1.OrderTarget {
	r.Helper()
	return r.alice.must(engine.Read, ordersPath+"/"+said.Id+"/targets", new(conclavev1.OrderTargetsRequest)).(*conclavev1.OrderTargets).Targets
}

// awaitTarget runs the jobs until the only target has a status, and a detail that contains a text.
func (r *response) awaitTarget(said *conclavev1.OrderStatement, state, status, detail string) {
	r.Helper()
	r.until(func() error {
		if now, t := r.stateOf(said), r.targetsOf(said)[0]; now != state || t.Status != status || !strings.Contains(t.Detail, detail) {
			return fmt.Errorf("the order is %s, with the target %v", now, t)
		}
		return nil
	})
}

func (r *response) resume(said *conclavev1.OrderStatement) string {
	r.Helper()
	r.alice.op(engine.Write, ordersPath+"/"+said.Id+"/resume", "")
	return r.finish(said)
}

// appRole makes the role runner with the policy ci, and returns a login with one SecretID.
func (r *response) appRole() func() (string, error) {
	r.op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	r.op(engine.Write, "auth/approle/role/runner", `{"role_id": "runner-id", "token_policies": "ci"}`)
	proof := `{"role_id": "runner-id", "secret_id": "` + r.op(engine.Write, "auth/approle/role/runner/secret-id", `{}`).text("secret_id") + `"}`
	return func() (string, error) {
		out, err := r.do(r.request(engine.Write, "auth/approle/login", &conclavev1.CallRequest{Input: []byte(proof)}))
		login, _ := out.(*conclavev1.LoginResponse)
		return login.GetToken(), err
	}
}

// The order knew only the accessors, so the holder logged in again and read the new value.
func TestDisabledTokensCannotLogInAgain(t *testing.T) {
	t.Parallel()
	for _, selector := range []string{"token=ID", "read=secret/ci/prod since=2020-01-01"} {
		for _, logsOut := range []bool{false, true} {
			t.Run(fmt.Sprint(selector, logsOut), func(t *testing.T) {
				t.Parallel()
				r := setUpResponse(t)
				login := r.appRole()
				token, _ := login()
				r.served(token, "ci/prod")
				selector := strings.Replace(selector, "ID", r.core.AccessorOf(token), 1)
				if r.core.HandOverReaders(t.Context()); logsOut {
					r.by(token).op(engine.Write, "auth/token/revoke-self", "")
				}
				if warnings := r.planOf(selector, order.Revoke, order.Rotate).Warnings; !strings.Contains(fmt.Sprint(warnings), "log in again") {
					t.Errorf("without disable, the warnings are %q", warnings)
				}
				said := r.give(statement(selector, order.Revoke, order.Disable))
				if _, err := login(); !fault.Is(err, fault.Denied) {
					t.Errorf("a login after the last approval: %v", err)
				}
				r.later(time.Minute)
				if got := r.finish(said); !strings.Contains(got, "entity:done") {
					t.Errorf("the targets are %s", got)
				}
				if _, err := login(); !fault.Is(err, fault.Denied) {
					t.Errorf("a login after the order is done: %v", err)
				}
				r.undo(said)
				if again, err := login(); err != nil || !r.served(again, "ci/prod") {
					t.Errorf("a login after the undo: %v", err)
				}
			})
		}
	}
}

func TestPlanWarnsOfTokensWithoutEntity(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	x := r.named("x", "ci")
	if got := r.leftOut("token="+x.Accessor, "no-entity"); got != x.Accessor+": x\n" {
		t.Errorf("got %q", got)
	}
}

// A term about labels dropped everything without that label, and said nothing.
func TestOrdersListWhatLacksALabel(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	r.op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
	r.op(engine.Write, "old/a", `{"password": "first"}`)
	r.op(engine.Write, "old/db", `{"password": "first"}`)
	r.must(engine.Write, "secret/data/ci/plain", classed("first", conclavev1.Class_CLASS_PASSWORD))
	r.policy("old", `path "old/*" { capabilities = ["read"] }`)
	token := r.named("runner", "ci", "old")
	r.by(token.Token).op(engine.Read, "old/db", "")
	selector := "token=" + token.Accessor + " environment=PROD"
	const want = "old/db: no environment; a selected caller has read it\nold/a: no environment\nsecret/ci/plain: no environment\n"
	if got := r.leftOut(selector, "missing-label"); got != want {
		t.Errorf("the plan leaves out %q", got)
	}
	if p := r.planOf(selector); listed(p.Targets, false) != "runner secret/ci/prod" || !strings.Contains(fmt.Sprint(p.Warnings), "have read 1") {
		t.Errorf("the plan has %q, and the warnings %q", listed(p.Targets, false), p.Warnings)
	}
	said := r.give(statement(selector, order.Quarantine))
	r.finish(said)
	if got := exclusionsIn(r.alice.op(engine.Read, ordersPath+"/"+said.Id, ""), "missing-label"); got != want {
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
			r := setUpResponse(t)
			r.policy("lead", `path "sys/webhooks/*" { capabilities = ["update", "sudo"] }
				path "sys/rotation/policies/*" { capabilities = ["update", "sudo"] }`)
			lead, service := r.named("lead", "lead", "ci"), receive(t, nil)
			by := map[bool]*stage{true: r.by(lead.Token), false: r.stage}
			by[c.hook].hook("theirs", service.URL+"/private")
			by[c.policy].op(engine.Write, "sys/rotation/policies/theirs", `{"path": "secret/ci/prod", "max_age": "900d", "rotator": "webhook", "webhook": "theirs"}`)
			selector, trusted := "token="+lead.Accessor, !c.hook && !c.policy
			plan := r.planOf(selector).String()
			if _, recipients, _ := strings.Cut(plan, "recipients"); strings.Contains(recipients, service.URL) != trusted || !strings.Contains(plan, "theirs") || strings.Contains(plan, "private") {
				t.Errorf("the plan is %s", plan)
			}
			said := r.give(statement(selector, order.Revoke, order.Disable, order.Rotate))
			if got := r.finish(said); got != c.want {
				t.Errorf("the targets are %s", got)
			}
			r.undo(said)
			if got := r.resume(said); got != c.want || (len(service.all()) > 0) != trusted {
				t.Errorf("after the undo, the targets are %s, and the service has had %d requests", got, len(service.all()))
			}
		})
	}
}

func TestLockListsPoliciesThatStillSendValues(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t).withService(nil)
	if got := r.leftOut("all", "still-sending", order.Lock); got != "web: webhook keys\n" {
		t.Errorf("got %q", got)
	}
}

// withService has a service rotate secret/web/. Respond returns the status and body for a step.
func (r *response) withService(respond func(step string) (int, string)) *response {
	var service *receiver
	service = receive(r.TB.(*testing.T), func(w http.ResponseWriter, _ *http.Request, n int) {
		var in struct{ Step string }
		_ = json.Unmarshal([]byte(service.all()[n-1].body), &in)
		status, body := respond(in.Step)
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	})
	r.hook("keys", service.URL)
	r.op(engine.Write, "sys/rotation/policies/web", `{"path": "secret/web/*", "max_age": "90d", "rotator": "webhook", "webhook": "keys"}`)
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
			r := setUpResponse(t).withService(failing("finish", &status))
			said := r.give(statement("path=secret/web/prod", order.Rotate))
			accept := func(by *stage) error {
				_, err := by.as("", engine.Write, ordersPath+"/"+said.Id+"/accept", `{"reason": "the vendor revoked it"}`)
				return err
			}
			r.awaitTarget(said, "running", "waiting", "401")
			if end == "the service accepts it" {
				status.Store(http.StatusOK)
				r.later(2 * time.Hour)
				r.awaitTarget(said, "done", "done", "rotated")
				return
			}
			if err := accept(r.bob.stage); !fault.Is(err, fault.Precondition) {
				t.Errorf("accepting a running order: %v", err)
			}
			r.op(engine.Write, "sys/rotation/cancel/secret/web/prod", `{"reason": "the service is gone"}`)
			r.awaitTarget(said, "residual", "residual", "the service is gone")
			if err := accept(r.stage); !fault.Is(err, fault.Denied) {
				t.Errorf("an operator who is no approver: %v", err)
			}
			if err := accept(r.bob.stage); err != nil {
				t.Fatal(err)
			}
			r.awaitTarget(said, "done", "accepted", "accepted by bob")
		})
	}
}

func TestResidualTargetEndsWithItsTime(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	until := r.node.clock.Add(time.Hour).UTC().Format(time.RFC3339)
	r.withService(func(string) (int, string) { return http.StatusOK, `{"accepted_until": "` + until + `"}` })
	said := r.give(statement("path=secret/web/prod", order.Rotate))
	r.awaitTarget(said, "residual", "residual", until)
	r.later(time.Hour)
	r.awaitTarget(said, "done", "done", "expired")
}

// A rotation that was stuck kept the target waiting for a day, although the value was replaced.
func TestManualReplacementSettlesAStuckTarget(t *testing.T) {
	t.Parallel()
	for _, cancels := range []bool{false, true} {
		t.Run(fmt.Sprint("canceled ", cancels), func(t *testing.T) {
			t.Parallel()
			var status atomic.Int32
			status.Store(http.StatusServiceUnavailable)
			r := setUpResponse(t).withService(failing("set", &status))
			said := r.give(statement("path=secret/web/prod", order.Rotate))
			r.awaitTarget(said, "running", "waiting", "503")
			if cancels {
				r.op(engine.Write, "sys/rotation/cancel/secret/web/prod", `{"reason": "the service is down"}`)
				r.awaitTarget(said, "done", "failed", "canceled")
			}
			r.op(engine.Write, "secret/data/web/prod", `{"data": {"password": "second"}}`)
			r.alice.op(engine.Write, ordersPath+"/"+said.Id+"/resume", "")
			r.awaitTarget(said, "done", "done", "replaced manually")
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
		"totp/keys/ann":   {engine.Write, "totp/keys/ann", `{"key": "` + totpSecret + `", "digits": 8}`, `{"key": "` + strings.Repeat("A", 16) + `"}`},
	} {
		t.Run(path, func(t *testing.T) {
			t.Parallel()
			inVirtualTime(t, func(t *testing.T) {
				r := setUpResponse(t)
				r.mountTOTP().op(engine.Write, "sys/mounts/old", `{"type": "kv-v1"}`)
				r.op(engine.Write, "old/db", `{"password": "first"}`)
				said := r.give(statement("path="+path, order.Rotate))
				r.finish(said)
				r.op(c.verb, c.at, c.same)
				if got := r.resume(said); got != path+":manual" {
					t.Errorf("with the same value: %s", got)
				}
				isMarked := func() bool {
					report, _ := r.as("", engine.Read, "sys/rotation/why/"+path, "")
					return strings.Contains(fmt.Sprint(report), "[compromised")
				}
				if !isMarked() {
					t.Error("the report has no note on the leaked secret")
				}
				r.op(c.verb, c.at, c.next)
				if got := r.resume(said); got != path+":done" || isMarked() {
					t.Errorf("with a new value: %s", got)
				}
			})
		})
	}
}

func TestDismissedMarkIsNoReplacement(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T) {
		r := setUpResponse(t)
		said := r.give(statement("path=secret/web/prod", order.Rotate))
		r.finish(said)
		r.op(engine.Write, "sys/inventory/dismiss/secret/web/prod", `{"reason": "a test value"}`)
		if got := r.resume(said); got != "secret/web/prod:skipped" {
			t.Error(got)
		}
	})
}

// Orders raised no events, so a lock by one approver reached nobody.
func TestOrdersRaiseEvents(t *testing.T) {
	t.Parallel()
	r, service := setUpResponse(t), receive(t, nil)
	r.hook("ops", service.URL, "*")
	in := statement("all", order.Lock)
	in.Emergency = true
	r.alice.approve(r.propose(in))
	want := []string{"proposed", "approved", "emergency", "activated", "collected", "done"}
	r.until(func() error {
		var got []string
		for _, x := range service.all() {
			var event struct {
				Type string
				Data map[string]string
			}
			_ = json.Unmarshal([]byte(x.body), &event)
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
	registry.MustRegister(r.core)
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
	r := setUpResponse(t, database.Engine())
	r.op(engine.Write, "sys/mounts/db", `{"type": "database"}`)
	x, y, unknown := r.named("x", "ci"), r.named("y", "web"), strings.Repeat("0", 32)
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
		for _, warning := range r.planOf(selector).Warnings {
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
	r := setUpResponse(t, database.Engine())
	r.op(engine.Write, "sys/mounts/db", `{"type": "database"}`)
	r.op(engine.Write, "db/config/pg", `{"plugin_name": "postgresql", "username": "admin", "password": "first", "verify_connection": false,
		"connection_url": "postgresql://{{username}}:{{password}}@`+receive(t, nil).Listener.Addr().String()+`/postgres"}`)
	if got := r.planOf("mount=db", order.Rotate).Targets[0]; got.Status != order.Manual || !strings.Contains(got.Detail, "snapshot schedule set") {
		t.Errorf("without a schedule, the target is %v", got)
	}
	r.op(engine.Write, "sys/snapshots/schedule", fmt.Sprintf(`{"interval_seconds": 3600, "keep": 2, "directory": %q}`, t.TempDir()))
	if got := r.planOf("mount=db", order.Rotate).Targets[0]; got.Status != order.Planned {
		t.Errorf("with a schedule, the target is %v", got)
	}
}

func TestRepeatedTerms(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	teams := map[string]*stage{"a": r.tenant("a"), "b": r.tenant("b"), "c": r.tenant("c")}
	x, y, z := r.named("x", "ci"), r.named("y", "web"), r.named("z", "ci", "web")
	r.served(x.Token, "ci/dev")
	r.served(y.Token, "web/dev")
	for selector, want := range map[string]string{
		"path=secret/ci/prod path=secret/web":                                 "secret/ci/prod secret/web/dev secret/web/prod",
		"owner=ci owner=WEB environment=prod":                                 "secret/ci/prod secret/web/prod",
		"token=" + x.Accessor + " token=" + y.Accessor + " path=secret/web":   "secret/web/dev secret/web/prod x y",
		"read=secret/ci/dev read=secret/web/dev owner=none since=2020-01-01":  "x y",
		"namespace=a namespace=b":                                             "a/secret b/secret secret/k secret/k",
		"environment=dev environment=dev environment=test path=secret/ci/dev": "secret/ci/dev",
	} {
		plan := r.planOf(selector)
		for _, t := range plan.Targets {
			if t.Kind == "mount" {
				t.Id = t.Namespace + "/" + t.Id
			}
		}
		if got := listed(plan.Targets, false); got != want {
			t.Errorf("%s: the plan has %q, want %q", selector, got, want)
		}
	}
	r.give(statement("path=secret/ci/prod path=secret/web/prod", order.Quarantine))
	r.give(statement("token="+x.Accessor+" token="+y.Accessor, order.Disable))
	r.give(statement("namespace=a namespace=b", order.Lock))
	if got := fmt.Sprint(r.served(z.Token, "ci/prod"), r.served(z.Token, "web/prod"), r.served(z.Token, "web/dev"), r.served(y.Token, "web/dev")); got != "false false true false" {
		t.Error(got)
	}
	for name, team := range teams {
		if _, err := team.get("k"); (err == nil) != (name == "c") {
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
	tool := engine.Engine{Type: "tool", Routes: []engine.Route{route("computes"), route("changes"), route("issues").Issuing()}}
	s := coretest.New(t, coretest.Options{Engines: []engine.Engine{tool}}).Unseal()
	r := &response{stage: &stage{Stage: *s, core: s.Core, node: &alone{clock: s.Node.Clock}, init: s.Init}}
	r.alice, r.bob = r.newApprover("alice"), r.newApprover("bob")
	r.op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2}`)
	r.op(engine.Write, "sys/mounts/tool", `{"type": "tool"}`)
	r.give(statement("all", order.ReadOnly))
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
		if _, err := r.as("", engine.Write, c.path, c.input); (err != nil) != c.denied || c.denied && !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", c.path, err)
		}
	}
}
