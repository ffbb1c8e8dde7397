package scenarios_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/snapshot"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func needsApproval(t testing.TB, what string, err error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), "requires approval") {
		t.Errorf("%s: got %v, want a rejection for lack of approval", what, err)
	}
}

// approvalProbes try to get a secret that requires approval through a route with an egress.
var approvalProbes = map[string]func(*testing.T){
	"read kv/data/*":                probeReads,
	"write sys/sharing/*":           probeSharing,
	"write sys/rotation/policies/+": probeNewRotator,
	"write sys/webhooks/+":          probeMovedRotator,
	"write sys/findings/report/+":   probeFindings,
	"write sys/snapshot/restore":    probeRestore,
	"write sys/variables/+/+/+":     probeVariables,
	"read sys/teams/+/activity":     probeActivity,

	"write sys/apps/+/+/+/rotations/+":          probeSchedule,
	"write sys/apps/+/+/+/rotations/+/schedule": probeSchedule,
	"write sys/apps/+/+/+/rotations/+/setup":    probeSetup,
}

// unprobed has the other such routes below sys/, by reason. SECURITY.md names those that approvals
// cannot bind.
var unprobed = map[string][]string{
	"core/approval tests it":                 {"write sys/wrapping/unwrap", "write sys/wrapping/rewrap", "read sys/approvals/+", "write sys/approvals/+/run"},
	"TestProposalRespectsGuards tests it":    {"write sys/variables/+/+/+/proposals", "read sys/variables/+/+/+/proposals/+", "write sys/variables/+/+/+/proposals/+/apply"},
	"core/credential/imports tests it":       {"write sys/imports/+/compare"},
	"lifecycle tests it":                     {"write sys/sync/+", "write sys/sync/+/plan", "write sys/move", "write sys/apps/+/+/+/steps/claim"},
	"only key holders can decrypt it":        {"read sys/snapshot/save", "write sys/snapshots/schedule", "read sys/snapshot/fetch"},
	"a follower has the keys, like a node":   {"write sys/dr/token"},
	"it returns only counts or keyed hashes": {"write sys/snapshot/verify", "write sys/audit-hash/*", "write sys/audit-sinks/+", "write sys/audit/*"},
	"it opens nothing in a secrets engine":   {"read sys/apps/+/+/+", "write sys/apps/+/+/+", "read sys/apps/+/+/+/identities/+", "write sys/apps/+/+/+/identities/+", "write sys/mfa/validate", "write sys/enrollment/accept"},
	"probeVariables tests settings and sets": {"read sys/variables/+/+/+/settings", "read sys/variables/+/+/+/includes", "write sys/variables/+/+/+/includes", "delete sys/variables/+/+/+/includes"},
	"probeVariables tests renames":           {"write sys/services/+/+/rename-variable"},
	"probeVariables tests previews":          {"read sys/variables/+/+/+/previews", "write sys/variables/+/+/+/previews/+", "delete sys/variables/+/+/+/previews/+"},
	"probeVariables tests it":                {"read sys/variables", "read sys/variables/+/+", "read sys/variables/+/+/+", "read sys/variables/+/+/+/variables/+", "read sys/variables/+/+/+/history", "write sys/variables/+/+/+/leaked", "write sys/variables/+/+/+/annotate"},
}

func TestNoEgressBypassesApproval(t *testing.T) {
	t.Parallel()
	explained := slices.Concat(slices.Collect(maps.Values(unprobed))...)
	for name, probe := range approvalProbes {
		t.Run(name, probe)
	}
	for _, r := range scenario.New(t).Services.Mounts.BuiltIn["sys"].Engine.Routes {
		if name := coretest.RouteName("sys", &r); r.Impact.Egress != "" && approvalProbes[name] == nil && !slices.Contains(explained, name) {
			t.Errorf("%q must respect requirements: add it to approvalProbes, or to unprobed with the reason", name)
		}
	}
}

func probeReads(t *testing.T) {
	s := scenario.New(t).Unseal()
	s.Store("app/db", "first")
	s.RequireApproval("secret/app/db")
	read := func() *core.Request { return s.Request(engine.Read, "secret/data/app/db", new(conclavev1.GetRequest)) }
	for name, alter := range map[string]func(*core.Request){
		"stale":   func(r *core.Request) { r.MaxStale = time.Second },
		"wrapped": func(r *core.Request) { r.WrapTTL = time.Minute },
		"version": func(r *core.Request) { r.Ops[0].Input = &conclavev1.GetRequest{Version: 1} },
		"batch":   func(r *core.Request) { r.Ops, r.Approval.Mode = append(r.Ops, r.Ops[0]), approval.Repeat },
	} {
		r := read()
		alter(r)
		results, _, err := s.Core.Do(t.Context(), r)
		if err == nil {
			err = results[0].Err
		}
		needsApproval(t, name, err)
	}
	s.Run()
	directory := s.Request(engine.List, "secret/metadata/app", new(conclavev1.WatchRequest))
	directory.Approval.Mode = approval.Repeat
	for _, w := range []*core.Watch{{Request: read()}, {Request: directory, Prefix: true}} {
		w.Read = func(string) core.Op { return read().Ops[0] }
		needsApproval(t, "watch", s.Core.Watch(t.Context(), w, func(c *core.Change) error {
			if c.Output != nil {
				return errors.New("a value was sent")
			}
			s.Store("app/db", "second")
			return nil
		}))
	}
}

func probeActivity(t *testing.T) {
	s := scenario.New(t).Unseal()
	s.Write("sys/teams/web", `{"environments": "prod"}`)
	s.Write("sys/services/web/orders", `{"environments": "prod"}`)
	s.Write("sys/variables/web/orders/prod", `{"set": [{"name": "KEY", "value": "guess"}]}`)
	namesKey := func() bool {
		return strings.Contains(fmt.Sprint(s.Op(engine.Read, "sys/teams/web/activity", "")), "KEY")
	}
	if !namesKey() {
		t.Error("the activity does not name the variable")
	}
	s.RequireApproval("secret/web/orders/prod/config")
	if namesKey() {
		t.Error("the activity names a variable that requires approval")
	}
}

func probeVariables(t *testing.T) {
	const service, set = "sys/variables/web/orders", `{"set": [{"name": "KEY", "value": "guess"}]}`
	s := scenario.New(t).Unseal()
	s.Write("sys/services/web/orders", `{}`)
	s.Write(service+"/prod", set)
	s.Write("sys/services/web/common", `{"shared": true}`)
	s.Write("sys/variables/web/common/prod", `{"set": [{"name": "PORT", "value": "1"}]}`)
	s.Write(service+"/prod/includes", `{"sets": "web/common"}`)
	s.RequireApproval("secret/web/orders/prod/config")
	s.Rejects(engine.Write, service+"/prod/includes", `{"sets": []}`, "requires approval")
	s.Rejects(engine.Delete, service+"/prod/includes", "", "requires approval")
	s.Rejects(engine.Write, service+"/prod", set, "requires approval")
	s.Rejects(engine.Write, "sys/services/web/orders/rename-variable", `{"name": "KEY", "new_name": "NEW", "environments": ["prod"]}`, "requires approval")
	s.Rejects(engine.Write, service+"/prod/leaked", `{"names": ["KEY"], "dry_run": true}`, "requires approval")
	s.Rejects(engine.Write, service+"/dev", `{"from": "prod", "promote": "KEY"}`, "requires approval")
	s.Rejects(engine.Read, service+"/prod/history", "", "requires approval")
	s.Rejects(engine.Read, service+"/prod/variables/KEY", "", "requires approval")
	s.Rejects(engine.Write, service+"/prod/previews/pr", set, "requires approval")
	s.Write(service+"/dev/previews/pr", set)
	s.RequireApproval("secret/web/orders/dev/previews/pr")
	s.Rejects(engine.Write, service+"/dev/previews/pr", set, "requires approval")
	s.Rejects(engine.Delete, service+"/dev/previews/pr", "", "requires approval")
	if out := fmt.Sprint(s.Op(engine.Read, service+"/dev/previews", "")); strings.Contains(out, "KEY") {
		t.Errorf("the list of previews is %s", out)
	}
	_, hidden := s.As("", engine.Read, "secret/subkeys/web/orders/prod/config", "")
	if _, err := s.As("", engine.Write, service+"/prod/annotate", `{"variable": "KEY", "note": "x"}`); (err == nil) != (hidden == nil) {
		t.Errorf("a note shows that a name exists, as subkeys do, but the results are %v and %v", err, hidden)
	}
	for path, input := range map[string]string{service: `{"compare": "prod"}`, service + "/prod": "", service + "/prod/settings": "", "sys/variables": `{"variable": "K"}`} {
		if out := fmt.Sprint(s.Op(engine.Read, path, input)); regexp.MustCompile("same_as:prod|credential|setting").MatchString(out) || hidden != nil && strings.Contains(out, "KEY") {
			t.Errorf("%s returns %s", path, out)
		}
	}
}

func probeSchedule(t *testing.T) {
	for _, name := range []string{"config", "KEY"} {
		s := scenario.New(t).Unseal()
		s.Write("sys/services/web/orders", `{}`)
		s.Write("sys/variables/web/orders/prod", `{"set": [{"name": "KEY", "value": "first"}]}`)
		if name == "KEY" {
			s.Write("sys/apps/web/orders/prod/rotations/KEY/schedule", `{"rotator": "script"}`)
		}
		s.RequireApproval("secret/web/orders/prod/" + name)
		if name == "KEY" {
			s.Rejects(engine.Write, "sys/apps/web/orders/prod/rotations/KEY", `{"here": true}`, "requires approval")
		}
		s.Rejects(engine.Write, "sys/apps/web/orders/prod/rotations/KEY/schedule", `{"rotator": "random"}`, "approval")
	}
}

func probeSetup(t *testing.T) {
	const schedule = "sys/apps/web/orders/prod/rotations/URL"
	s := scenario.New(t).Unseal()
	s.Write("sys/services/web/orders", `{}`)
	s.Write("sys/apps/web/rotator/prod", `{"identity": "cert"}`)
	s.Write("sys/variables/web/orders/prod", `{"set": [{"name": "URL", "value": %q}]}`, "postgres://shop:"+rand.Text()+"@db/shop")
	s.Write(schedule+"/schedule", `{"worker": "web/rotator"}`)
	s.Write(schedule+"/setup", `{}`)
	s.RequireApproval("secret/web/orders/prod/URL")
	s.Rejects(engine.Write, schedule+"/setup", `{}`, "approval")
}

func probeSharing(t *testing.T) {
	c := scenario.NewColleagues(t)
	c.Share()
	c.Stage.RequireApproval("secret/app/db")
	c.WithToken(c.Bob).Rejects(engine.Read, "secret/data/app/db", "", "no policy allows")
	c.WithToken(c.Ann).Rejects(engine.Write, "sys/sharing/secret/app/db", `{"with": "Bob"}`, "must not require approval")
}

// useNewRotator points the webhook and the policy of NewWithRotator at a new rotator.
func useNewRotator(s *scenario.Stage) *scenario.Rotator {
	k := new(scenario.Rotator)
	receiver := httptest.NewServer(k)
	s.Cleanup(receiver.Close)
	s.Op(engine.Write, "sys/webhooks/keys", `{"url": "`+receiver.URL+`", "allow_loopback": true}`)
	s.Op(engine.Write, "sys/rotation/policies/keys", `{"path": "secret/*", "max_age": "30d", "rotator": "webhook", "webhook": "keys"}`)
	return k
}

func expectWithheld(s *scenario.Stage, k *scenario.Rotator) {
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", `{"compromised": true}`)
	defer s.RunJobs()()
	testwait.Eventually(s, func() error {
		if why := fmt.Sprint(s.RotationState("key")); !strings.Contains(why, "requires approval") {
			return errors.New(why)
		}
		return nil
	})
	if steps := k.Received(); len(steps) > 0 {
		s.Errorf("the webhook received %v", steps)
	}
}

func probeNewRotator(t *testing.T) {
	s := scenario.New(t).Unseal()
	s.Store("key", "first")
	s.RequireApproval("secret/key")
	expectWithheld(s, useNewRotator(s))
}

func probeMovedRotator(t *testing.T) {
	s, _ := scenario.NewWithRotator(t)
	s.RequireApproval("secret/key")
	expectWithheld(s, useNewRotator(s))
}

func probeFindings(t *testing.T) {
	s, value := scenario.New(t).Unseal(), state.NewID()
	s.AddSource("repo", "web")
	s.Store("app/db", value)
	s.Report("repo", scenario.FilesReport(scenario.Found("a.env", value)))
	s.SettleFindings()
	s.Policy("reader", `path "*" { capabilities = ["read"] }`)
	reader := s.By(s.Token(&conclavev1.CreateTokenRequest{Policies: []string{"reader"}}).Token)
	matches := func() bool { return strings.Contains(fmt.Sprint(reader.Findings()), "secret/app/db") }
	before := matches()
	if s.RequireApproval("secret/app/db"); !before || matches() {
		t.Errorf("the reader sees the match: %t before the requirement, and %t with it", before, matches())
	}
}

func probeRestore(t *testing.T) {
	s := scenario.New(t).Unseal()
	s.Store("app/db", "first")
	earlier := s.Snapshot()
	s.RequireApproval("secret/app/db")
	later := s.Snapshot()
	disable := s.Person("dave").Request(engine.Delete, "sys/mounts/secret", new(conclavev1.DisableMountRequest))
	disable.Approval.Mode = approval.Wrap
	out, err := s.Do(disable)
	if err != nil {
		t.Fatal(err)
	}
	held := out.(*conclavev1.WrapInfo)
	s.Person("approver").JSON(engine.Write, "sys/approvals/"+held.Accessor+"/approve", "")
	s.Must(engine.Write, "sys/wrapping/unwrap", &conclavev1.WrappingRequest{Token: held.Token})
	s.Op(engine.Write, "sys/mounts/secret", `{"type": "kv-v2"}`)
	_, err = s.RestoreWith(&snapshot.Request{Secret: "secret/app/db"}, earlier)
	needsApproval(t, "into another mount", err)

	s.Op(engine.Delete, "sys/mounts/secret", "")
	if _, err := s.Restore(earlier, false); err != nil {
		t.Fatal(err)
	}
	_, err = s.Get("app/db")
	needsApproval(t, "with its mount", err)

	other := scenario.NewWithID(t, "other").Unseal()
	if _, err := other.Restore(later, false, s.Init.Shares[:2]...); err != nil {
		t.Fatal(err)
	}
	_, err = other.Get("app/db")
	needsApproval(t, "into a new cluster", err)
}

func TestApprovalKeepsAnExistingRotator(t *testing.T) {
	t.Parallel()
	s, k := scenario.NewWithRotator(t)
	s.RequireApproval("secret/key")
	s.Op(engine.Write, "sys/rotation/rotate/secret/key", "{}")
	defer s.RunJobs()()
	testwait.Eventually(t, func() error {
		if !slices.Contains(k.Received(), "test") {
			return fmt.Errorf("the rotation waits: %v", s.RotationState("key"))
		}
		return nil
	})
}

func TestBreakGlassNeverWaitsForApproval(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Stage.RequireApproval("secret")
	useNewRotator(r.Stage)
	if got := r.Finish(r.Activate(scenario.Statement("environment=prod", order.Rotate))); got != "secret/ci/prod:done secret/web/prod:done" {
		t.Errorf("got %s", got)
	}
}

func TestBreakGlassVoidsApprovals(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Stage.RequireApproval("secret")
	request := r.Person("dave").Request(engine.Read, "secret/data/ci/prod", new(conclavev1.GetRequest))
	request.Approval.Mode = approval.Wrap
	out, err := r.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	held := out.(*conclavev1.WrapInfo)
	r.Person("approver").JSON(engine.Write, "sys/approvals/"+held.Accessor+"/approve", "")
	said := r.Activate(scenario.Statement("entity=approver", order.Quarantine))
	r.Rejects(engine.Write, "sys/wrapping/unwrap", fmt.Sprintf(`{"token": %q}`, held.Token), "needs further approval")
	if got := r.Finish(said); !strings.Contains(got, "approver:") {
		t.Errorf("the order missed the bound certificate: %s", got)
	}
}
