package core_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

func TestApprovalsThatDoNotCount(t *testing.T) {
	t.Parallel()
	type said = *conclavev1.OrderStatement
	changed := func(change func(said)) func(*response, said) error {
		return func(r *response, s said) error {
			other := proto.CloneOf(s)
			change(other)
			return r.bob.sign(s.Id, other)
		}
	}
	resume := func(r *response, s said) error {
		_, err := r.as("", engine.Write, ordersPath+"/"+s.Id+"/resume", "")
		return err
	}
	for name, c := range map[string]struct {
		try  func(*response, said) error
		want string
	}{
		"too few":                         {resume, "1 of 2 approvals"},
		"expired":                         {func(r *response, s said) error { r.later(time.Hour); return r.bob.sign(s.Id, s) }, "has expired"},
		"twice":                           {func(r *response, s said) error { return r.carol.sign(s.Id, s) }, "already"},
		"twice, by a renewed certificate": {func(r *response, s said) error { return r.carol.newApprover("carol").sign(s.Id, s) }, "already"},
		"by a namesake":                   {func(r *response, s said) error { return r.carol.newApprover("bob").sign(s.Id, s) }, "does not belong to an approver"},
		"by a token": {func(r *response, s said) error {
			return (&approver{r.bob.by(r.named("root", "root").Token), r.bob.key}).sign(s.Id, s)
		}, "requires an operator certificate"},
		"by another key": {func(r *response, s said) error { return (&approver{r.bob.stage, r.carol.key}).sign(s.Id, s) }, "signature"},
		"for another order": {func(r *response, s said) error {
			return r.bob.sign(s.Id, r.propose(statement("owner=web", order.Rotate)))
		}, "signature"},
		"another selector": {changed(func(s said) { s.Selector = []string{"owner=web"} }), "signature"},
		"other actions":    {changed(func(s said) { s.Actions = []string{order.Rotate} }), "signature"},
		"another bound":    {changed(func(s said) { s.Bound++ }), "signature"},
		"beyond the bound": {func(r *response, s said) error {
			r.must(engine.Write, "secret/data/ci/third", put("ci/third", "v"))
			return r.bob.sign(s.Id, s)
		}, "exceeds its bound"},
		"by a disabled operator": {func(r *response, s said) error {
			r.give(statement("certificate=bob", order.Disable))
			return r.bob.sign(s.Id, s)
		}, "break-glass order"},
		"by one who is disabled since": {func(r *response, s said) error {
			r.give(statement("certificate=carol", order.Disable))
			r.bob.approve(s)
			return resume(r, s)
		}, "1 of 2 approvals"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := setUpResponse(t)
			in := statement("path=secret/ci", order.Quarantine)
			in.Bound = 2
			s := r.propose(in)
			r.carol.approve(s)
			if err := c.try(r, s); !fault.Is(err, fault.Denied) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got %v, want a denial with %q", err, c.want)
			}
			if r.stateOf(s) != order.Pending || !r.served("", "ci/prod") {
				t.Error("the order has taken effect")
			}
			if !slices.ContainsFunc(strings.Split(r.journal(), "\n"), func(line string) bool {
				return strings.Contains(line, `"denied"`) && strings.Contains(line, "INC-7") && strings.Contains(line, c.want)
			}) {
				t.Error("the refusal is not in the audit log under the incident")
			}
		})
	}
}

func TestOrdersLeaveEnoughApprovers(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	second := r.propose(statement("certificate=bob", order.Revoke))
	r.give(statement("certificate=carol", order.Disable))
	r.alice.approve(second)
	_, proposed := r.tryPropose(statement("certificate=bob", order.Revoke))
	for _, err := range []error{proposed, r.bob.sign(second.Id, second)} {
		if err == nil || !strings.Contains(err.Error(), "unavailable: bob, carol") {
			t.Errorf("an order that leaves one approver: %v", err)
		}
	}
}

func TestRulesRaiseTheThreshold(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	settings := r.must(engine.Read, "sys/breakglass/settings", new(conclavev1.Nothing)).(*conclavev1.BreakGlassReadiness).Settings
	settings.Rules = []*conclavev1.BreakGlassSettings_Rule{{Selector: []string{"environment=prod"}, Threshold: 3}}
	if _, err := r.do(r.request(engine.Write, "sys/breakglass/settings", settings)); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("one operator changes the settings: %v", err)
	}
	r.give(&conclavev1.OrderStatement{Actions: []string{order.Configure}, Settings: settings})
	for selector, want := range map[string]string{"environment=dev": order.Running, "owner=ci": order.Pending, "all": order.Pending} {
		if got := r.stateOf(r.give(statement(selector, order.Quarantine))); got != want {
			t.Errorf("%s is %s with two approvals", selector, got)
		}
	}
	// With fewer approvers than a rule demands, one operator could name others.
	r.give(statement("certificate=carol", order.Disable))
	if _, err := r.as("", engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}], "threshold": 1}`); !fault.Is(err, fault.AlreadyExists) {
		t.Errorf("one operator changes the settings: %v", err)
	}
}

func TestOneApproverInAnEmergency(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	in := statement("owner=ci", order.Quarantine)
	in.Emergency = true
	said := r.propose(in)
	if r.alice.approve(said); r.served("", "ci/prod") {
		t.Error("the order is not in force")
	}
	r.finish(said)
	r.later(48 * time.Hour)
	r.awaitAlarm("alice approved a break-glass order alone")
	r.bob.approve(said)
	if _, err := r.tryPropose(&conclavev1.OrderStatement{Actions: []string{order.Undo}, Undoes: said.Id, Emergency: true}); !fault.Is(err, fault.Invalid) {
		t.Errorf("one approver undoes it: %v", err)
	}
}

func TestALockedClusterWithoutApproversIsNotLost(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	said := r.give(statement("all", order.Lock))
	generated := r.alice.token(&conclavev1.CreateTokenRequest{Policies: []string{"root"}, NoParent: true})
	r.later(301 * 24 * time.Hour)
	rescuer := r.by(generated.Token)
	if _, err := rescuer.as("", engine.Read, "sys/certificates", ""); !fault.Is(err, fault.Denied) {
		t.Errorf("a root token that the key holders have not agreed to: %v", err)
	}
	if err := r.core.Restore(t.Context(), generated.Accessor, func(x *peerv1.TokenRecord, _ *engine.Index) { x.Path = token.GeneratedRoot }); err != nil {
		t.Fatal(err)
	}
	r.awaitAlarm("too few break-glass approvers")
	r.alice, r.bob = rescuer.newApprover("alice"), rescuer.newApprover("bob")
	rescuer.op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}], "threshold": 2, "drill_interval": "90d"}`)
	r.awaitAlarm("replaced without approval")
	r.awaitAlarm("no break-glass drill has passed for 90d")
	if r.undo(said); !r.served("", "ci/prod") {
		t.Error("the cluster is still locked")
	}
}

func TestADrillHitsNothingButItsOwn(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	const old, fresh = "drill-0123456789ab", "drill-ba9876543210"
	r.tenant(old)
	r.later(2 * time.Hour)
	r.tenant(fresh)
	r.tenant("team")
	for _, in := range []*conclavev1.OrderStatement{
		statement("all", order.Revoke), statement("namespace=team", order.Revoke), statement("namespace="+old, order.Revoke),
		statement("namespace="+fresh+" certificate=bob", order.Revoke), statement("namespace="+fresh, order.Seal),
		{Actions: []string{order.Undo}, Undoes: r.give(statement("owner=ci", order.Quarantine)).Id},
	} {
		in.Drill = true
		if _, err := r.tryPropose(in); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s as a drill: %v", order.Summary(in), err)
		}
	}
}

// Approvers counted as able while their addresses were refused, so nobody could undo the order.
func TestAnOrderForANetworkSparesApprovers(t *testing.T) {
	t.Parallel()
	r := setUpResponse(t)
	r.give(statement("network=0.0.0.0/0", order.Disable))
	for who, served := range map[*stage]bool{r.stage: false, r.carol.stage: true} {
		request := who.request(engine.Read, ordersPath, new(conclavev1.NamesRequest))
		request.Remote = "10.0.0.1:1"
		if _, err := r.do(request); (err == nil) != served {
			t.Errorf("%s: %v", who.Operator.Subject.CommonName, err)
		}
	}
}
