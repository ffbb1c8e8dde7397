package govern_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func TestApprovalsThatDoNotCount(t *testing.T) {
	t.Parallel()
	type said = *conclavev1.OrderStatement
	changed := func(change func(said)) func(*scenario.Incident, said) error {
		return func(r *scenario.Incident, s said) error {
			other := proto.CloneOf(s)
			change(other)
			return r.Bob.Sign(s.Id, other)
		}
	}
	resume := func(r *scenario.Incident, s said) error {
		_, err := r.As("", engine.Write, scenario.OrdersPath+"/"+s.Id+"/resume", "")
		return err
	}
	for name, c := range map[string]struct {
		try  func(*scenario.Incident, said) error
		want string
	}{
		"too few":                         {resume, "1 of 2 approvals"},
		"expired":                         {func(r *scenario.Incident, s said) error { r.Advance(time.Hour); return r.Bob.Sign(s.Id, s) }, "has expired"},
		"twice":                           {func(r *scenario.Incident, s said) error { return r.Carol.Sign(s.Id, s) }, "already"},
		"twice, by a renewed certificate": {func(r *scenario.Incident, s said) error { return r.Carol.NewApprover("carol").Sign(s.Id, s) }, "already"},
		"by a namesake":                   {func(r *scenario.Incident, s said) error { return r.Carol.NewApprover("bob").Sign(s.Id, s) }, "does not belong to an approver"},
		"by a token": {func(r *scenario.Incident, s said) error {
			return (&scenario.Approver{Stage: r.Bob.By(r.NamedToken("root", "root").Token), Key: r.Bob.Key}).Sign(s.Id, s)
		}, "requires an operator certificate"},
		"by another key": {func(r *scenario.Incident, s said) error {
			return (&scenario.Approver{Stage: r.Bob.Stage, Key: r.Carol.Key}).Sign(s.Id, s)
		}, "signature"},
		"for another order": {func(r *scenario.Incident, s said) error {
			return r.Bob.Sign(s.Id, r.Propose(scenario.Statement("owner=web", order.Rotate)))
		}, "signature"},
		"another selector": {changed(func(s said) { s.Selector = []string{"owner=web"} }), "signature"},
		"other actions":    {changed(func(s said) { s.Actions = []string{order.Rotate} }), "signature"},
		"another bound":    {changed(func(s said) { s.Bound++ }), "signature"},
		"beyond the bound": {func(r *scenario.Incident, s said) error {
			r.Must(engine.Write, "secret/data/ci/third", scenario.Put("ci/third", "v"))
			return r.Bob.Sign(s.Id, s)
		}, "exceeds its bound"},
		"by a disabled operator": {func(r *scenario.Incident, s said) error {
			r.Activate(scenario.Statement("certificate=bob", order.Disable))
			return r.Bob.Sign(s.Id, s)
		}, "break-glass order"},
		"by one who is disabled since": {func(r *scenario.Incident, s said) error {
			r.Activate(scenario.Statement("certificate=carol", order.Disable))
			r.Bob.Approve(s)
			return resume(r, s)
		}, "1 of 2 approvals"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := scenario.NewIncident(t)
			in := scenario.Statement("path=secret/ci", order.Quarantine)
			in.Bound = 2
			s := r.Propose(in)
			r.Carol.Approve(s)
			if err := c.try(r, s); !fault.Is(err, fault.Denied) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want a denial with %q", err, c.want)
			}
			if r.StateOf(s) != order.Pending || !r.Served("", "ci/prod") {
				t.Error("the order has taken effect")
			}
			if !slices.ContainsFunc(strings.Split(r.AuditText(), "\n"), func(line string) bool {
				return strings.Contains(line, `"denied"`) && strings.Contains(line, "INC-7") && strings.Contains(line, c.want)
			}) {
				t.Error("the refusal is not in the audit log under the incident")
			}
		})
	}
}

func TestOrdersLeaveEnoughApprovers(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	second := r.Propose(scenario.Statement("certificate=bob", order.Revoke))
	r.Activate(scenario.Statement("certificate=carol", order.Disable))
	r.Alice.Approve(second)
	_, proposed := r.TryPropose(scenario.Statement("certificate=bob", order.Revoke))
	for _, err := range []error{proposed, r.Bob.Sign(second.Id, second)} {
		if err == nil || !strings.Contains(err.Error(), "unavailable: bob, carol") {
			t.Errorf("an order that leaves one approver: %v", err)
		}
	}
}

func TestRulesRaiseTheThreshold(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	settings := r.Must(engine.Read, "sys/breakglass/settings", new(conclavev1.Nothing)).(*conclavev1.BreakGlassReadiness).Settings
	settings.Rules = []*conclavev1.BreakGlassSettings_Rule{{Selector: []string{"environment=prod"}, Threshold: 3}}
	if _, err := r.Do(r.Request(engine.Write, "sys/breakglass/settings", settings)); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("one operator changes the settings: %v", err)
	}
	r.Activate(&conclavev1.OrderStatement{Actions: []string{order.Configure}, Settings: settings})
	for selector, want := range map[string]string{"environment=dev": order.Running, "owner=ci": order.Pending, "all": order.Pending} {
		if got := r.StateOf(r.Activate(scenario.Statement(selector, order.Quarantine))); got != want {
			t.Errorf("%s is %s with two approvals", selector, got)
		}
	}
	// With fewer approvers than a rule demands, one operator could name others.
	r.Activate(scenario.Statement("certificate=carol", order.Disable))
	if _, err := r.As("", engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}], "threshold": 1}`); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("one operator changes the settings: %v", err)
	}
}

func TestOneApproverInAnEmergency(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	in := scenario.Statement("owner=ci", order.Quarantine)
	in.Emergency = true
	said := r.Propose(in)
	if r.Alice.Approve(said); r.Served("", "ci/prod") {
		t.Error("the order is not in force")
	}
	r.Finish(said)
	r.Advance(48 * time.Hour)
	awaitAlarm(r, "alice approved a break-glass order alone")
	r.Bob.Approve(said)
	if _, err := r.TryPropose(&conclavev1.OrderStatement{Actions: []string{order.Undo}, Undoes: said.Id, Emergency: true}); !fault.Is(err, fault.Invalid) {
		t.Errorf("one approver undoes it: %v", err)
	}
}

func TestALockedClusterWithoutApproversIsNotLost(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	said := r.Activate(scenario.Statement("all", order.Lock))
	generated := r.Alice.Token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}, NoParent: true})
	r.Advance(301 * 24 * time.Hour)
	rescuer := r.By(generated.Token)
	if _, err := rescuer.As("", engine.Read, "sys/certificates", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("a root token that the key holders have not agreed to: %v", err)
	}
	if err := r.RewriteToken(generated.Accessor, func(x *peerv1.TokenRecord, _ *engine.Index) { x.Path = token.GeneratedRoot }); err != nil {
		t.Fatal(err)
	}
	awaitAlarm(r, "too few break-glass approvers")
	r.Alice, r.Bob = rescuer.NewApprover("alice"), rescuer.NewApprover("bob")
	rescuer.Op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2, "drill_interval": "90d"}`)
	awaitAlarm(r, "replaced without approval")
	awaitAlarm(r, "no break-glass drill has passed for 90d")
	if r.Undo(said); !r.Served("", "ci/prod") {
		t.Error("the cluster is still locked")
	}
}

func TestADrillHitsNothingButItsOwn(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	const old, fresh = "drill-0123456789ab", "drill-ba9876543210"
	r.NewNamespace(old)
	r.Advance(2 * time.Hour)
	r.NewNamespace(fresh)
	r.NewNamespace("team")
	for _, in := range []*conclavev1.OrderStatement{
		scenario.Statement("all", order.Revoke), scenario.Statement("namespace=team", order.Revoke), scenario.Statement("namespace="+old, order.Revoke),
		scenario.Statement("namespace="+fresh+" certificate=bob", order.Revoke), scenario.Statement("namespace="+fresh, order.Seal),
		{Actions: []string{order.Undo}, Undoes: r.Activate(scenario.Statement("owner=ci", order.Quarantine)).Id},
	} {
		in.Drill = true
		if _, err := r.TryPropose(in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s as a drill: %v", order.Summary(in), err)
		}
	}
}

// Approvers counted as able while their addresses were refused, so nobody could undo the order.
func TestAnOrderForANetworkSparesApprovers(t *testing.T) {
	t.Parallel()
	r := scenario.NewIncident(t)
	r.Activate(scenario.Statement("network=0.0.0.0/0", order.Disable))
	for who, served := range map[*scenario.Stage]bool{r.Stage: false, r.Carol.Stage: true} {
		request := who.Request(engine.Read, scenario.OrdersPath, new(conclavev1.NamesRequest))
		request.Remote = "10.0.0.1:1"
		if _, err := r.Do(request); (err == nil) != served {
			t.Errorf("%s: %v", who.Operator.Subject.CommonName, err)
		}
	}
}
