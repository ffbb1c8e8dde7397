package govern_test

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/approval"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const settingsPath = "sys/breakglass/settings"

// office has the people alice, bob and carol. Laptop is Alice's second certificate.
type office struct {
	*scenario.Incident
	laptop *scenario.Approver
}

func newOffice(t *testing.T) *office {
	s := scenario.New(t).Unseal()
	person := func(name string) *scenario.Approver {
		s.Write("identity/entity/name/"+name, "{}")
		return s.BoundApprover(name, name)
	}
	r := &scenario.Incident{Stage: s, Alice: person("alice"), Bob: person("bob"), Carol: person("carol")}
	s.Store("db", "value")
	return &office{r, s.BoundApprover("laptop", "alice")}
}

func (o *office) entity(name string) string {
	return o.Op(engine.Read, "identity/entity/name/"+name, "").Text("id")
}

func (o *office) merge(from, to string) {
	o.Write("identity/entity/merge", `{"to_entity_id": %q, "from_entity_ids": [%q]}`, o.entity(to), o.entity(from))
}

func approverSettings(threshold int, names ...string) string {
	return fmt.Sprintf(`{"threshold": %d, "approvers": [{"name": "%s"}]}`, threshold, strings.Join(names, `"}, {"name": "`))
}

func (o *office) tomorrow() string { return o.Node.Now().Add(24 * time.Hour).Format(time.RFC3339) }

type approveFunc func(by *scenario.Approver) error

func approveAt(path, input string) approveFunc {
	return func(by *scenario.Approver) error {
		_, err := by.Try(engine.Write, path, input)
		return err
	}
}

const everyPerson = `["alice", "bob", "carol"]`

func (o *office) requestApproval() string {
	o.Write("sys/approval-requirements/secret/db", `{"approvers": %s}`, everyPerson)
	request := o.Alice.Request(engine.Read, "secret/data/db", new(conclavev1.GetRequest))
	request.Approval = approval.Options{Mode: approval.Repeat, Reason: "a test"}
	_, _ = o.Do(request) // it waits for approval
	return o.Bob.Op(engine.Read, "sys/approvals", "")["requests"].([]any)[0].(map[string]any)["id"].(string)
}

func (o *office) requestAcceptance(by *scenario.Approver) approveFunc {
	o.AddSource("repo", "web")
	defer o.RunJobs("findings")()
	o.Report("repo", scenario.FilesReport(scenario.Found("a", "other")))
	o.SettleFindings()
	id := o.Findings()[0].Id
	by.Write("sys/findings/accept/"+id, `{"reason": "r", "expires": %q}`, o.tomorrow())
	return approveAt("sys/findings/approve/"+id, "{}")
}

func (o *office) requestException(by *scenario.Approver) approveFunc {
	by.Write("sys/rotation/exceptions/secret/db", `{"reason": "r", "expires": %q}`, o.tomorrow())
	return approveAt("sys/rotation/approve/secret/db", "{}")
}

// approvingRoutes let Alice request something, and return how to approve it.
var approvingRoutes = map[string]func(*office) approveFunc{
	"sys/approvals/+/approve": func(o *office) approveFunc { return approveAt("sys/approvals/"+o.requestApproval()+"/approve", "{}") },
	"sys/control-group/authorize": func(o *office) approveFunc {
		return approveAt("sys/control-group/authorize", fmt.Sprintf(`{"accessor": %q}`, o.requestApproval()))
	},
	"sys/findings/approve/+": func(o *office) approveFunc { return o.requestAcceptance(o.Alice) },
	"sys/rotation/approve/*": func(o *office) approveFunc { return o.requestException(o.Alice) },
	"sys/access/exceptions/+/approve": func(o *office) approveFunc {
		e := o.Alice.Write("sys/access/exceptions", `{"identity": "alice", "environments": ["dev", "prod"], "reason": "r", "approvers": %s, "expires": %q}`, everyPerson, o.tomorrow())
		return approveAt(fmt.Sprint("sys/access/exceptions/", e["id"], "/approve"), "{}")
	},
	"sys/access/reviews/+/sign-off": func(o *office) approveFunc {
		o.Secret("web", "web", "prod")
		path := fmt.Sprint("sys/access/reviews/", o.Alice.Write("sys/access/reviews", `{"owner": "web", "reviewers": %s}`, everyPerson)["id"])
		review := func() *conclavev1.AccessReview {
			return o.Must(engine.Read, path, new(conclavev1.CallRequest)).(*conclavev1.AccessReview)
		}
		for _, g := range review().Grants {
			if keep := fmt.Sprintf(`{"keep": ["%v"]}`, g.Id); approveAt(path+"/decide", keep)(o.Bob) != nil { // it is his own grant
				o.Alice.Op(engine.Write, path+"/decide", keep)
			}
		}
		return approveAt(path+"/sign-off", fmt.Sprintf(`{"version": %d}`, review().Version))
	},
	"sys/evidence/packs/+/sign-off": func(o *office) approveFunc {
		p := o.Alice.Write("sys/evidence/packs", `{"framework": "gdpr", "since": %q}`, o.Node.Now().Add(-time.Hour).Format(time.RFC3339))
		return approveAt(fmt.Sprint("sys/evidence/packs/", p["id"], "/sign-off"), fmt.Sprintf(`{"sha256": %q}`, p["sha256"]))
	},
	"sys/breakglass/orders/+/approve": func(o *office) approveFunc {
		o.Op(engine.Write, settingsPath, approverSettings(2, "alice", "laptop", "bob", "carol"))
		said := o.Propose(scenario.Statement("path=secret/db", order.Disable))
		o.Alice.Approve(said)
		return func(by *scenario.Approver) error { return by.Sign(said.Id, said) }
	},
}

// Four features had their own rules. Orders compared only certificate names, and findings ignored
// who had issued a certificate.
func TestEveryApprovingRouteNeedsASecondPerson(t *testing.T) {
	t.Parallel()
	routes, err := os.ReadFile("../core/testdata/routes.txt")
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile(`(?m)^write (sys/\S*/(?:approve|authorize|sign-off)\b[^,\s]*)`).FindAllStringSubmatch(string(routes), -1)
	if len(found) != len(approvingRoutes) {
		t.Fatalf("approvingRoutes must have a case for each of %q", found)
	}
	for route, request := range approvingRoutes {
		t.Run(route, func(t *testing.T) {
			t.Parallel()
			coretest.InVirtualTime(t, func(t *testing.T) {
				o := newOffice(t)
				approve := request(o)
				denies := func(who string, by *scenario.Approver) {
					t.Helper()
					if err := approve(by); !fault.Is(err, fault.Denied) || strings.Contains(err.Error(), "capability") {
						t.Fatalf("%s: %v", who, err)
					}
				}
				denies("a second certificate", o.laptop)
				denies("a certificate that the requester issued", o.Alice.NewApprover("second"))
				denies("a child token", &scenario.Approver{Stage: o.By(o.Alice.Token(new(conclavev1.CreateTokenRequest)).Token), Key: o.Alice.Key})
				o.merge("alice", "carol")
				denies("a merged entity", o.Carol)
				if err := approve(o.Bob); err != nil {
					t.Errorf("a second person: %v", err)
				}
			})
		})
	}
}

func TestCertificatesWithoutAnEntityStillApprove(t *testing.T) {
	t.Parallel()
	coretest.InVirtualTime(t, func(t *testing.T) {
		o := newOffice(t)
		dave, erin := o.NewApprover("dave"), o.NewApprover("erin")
		finding, exception := o.requestAcceptance(dave), o.requestException(dave)
		for _, err := range []error{finding(dave.NewApprover("second")), exception(o.NewApprover("dave"))} {
			if !fault.Is(err, fault.Denied) {
				t.Errorf("the requester's other certificate: %v", err)
			}
		}
		if err := errors.Join(finding(erin), exception(erin)); err != nil {
			t.Error(err)
		}
		o.Bob = o.Alice.NewApprover("frank")
		o.Op(engine.Write, settingsPath, approverSettings(2, "alice", "frank"))
		o.Finish(o.Activate(scenario.Statement("path=secret/db", order.Disable)))
	})
}

func TestMergeVoidsASecondApproval(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	o.NewApprover("dave")
	o.Op(engine.Write, settingsPath, approverSettings(3, "alice", "bob", "carol", "dave"))
	said := o.Activate(scenario.Statement("path=secret/db", order.Disable))
	o.merge("bob", "alice")
	if o.Carol.Approve(said); o.StateOf(said) != order.Pending {
		t.Error("two people have met a threshold of three")
	}
}

// The check for remaining approvers knew only certificates, and not their entities and groups.
func TestOrdersAndSettingsLeaveEnoughPeople(t *testing.T) {
	t.Parallel()
	o := newOffice(t)
	o.Rejects(engine.Write, settingsPath, approverSettings(2, "alice", "laptop"), "alice and laptop are one person")
	o.Op(engine.Write, settingsPath, approverSettings(2, "alice", "laptop", "bob"))
	o.Write("identity/group/name/ops", `{"member_entity_ids": [%q]}`, o.entity("bob"))
	for _, selector := range []string{"certificate=bob", "entity=bob", "group=ops", "token=" + o.Bob.Token(new(conclavev1.CreateTokenRequest)).Accessor} {
		_, err := o.TryPropose(scenario.Statement(selector, order.Disable))
		if text := fmt.Sprint(err, o.PlanOf(selector, order.Disable).Obstacle); strings.Count(text, "only 1 (unavailable: bob;") != 2 {
			t.Errorf("%s: %s", selector, text)
		}
	}

	// Bob joins a group that an order already blocks.
	o.Write("identity/group/name/blocked", `{"member_entity_ids": [%q]}`, o.entity("carol"))
	o.Finish(o.Activate(scenario.Statement("group=blocked", order.Disable)))
	o.Write("identity/group/name/blocked", `{"member_entity_ids": [%q]}`, o.entity("bob"))
	awaitAlarm(o.Incident, "unavailable: bob; alice and laptop are one person")
	if text := fmt.Sprint(o.Op(engine.Read, "sys/checklist", "")); !strings.Contains(text, "too few approvers (unavailable: bob") {
		t.Errorf("the checklist is %s", text)
	}
	o.Rejects(engine.Write, settingsPath, approverSettings(2, "alice", "carol"), "an order blocks carol")
	o.NewApprover("dave")
	o.Op(engine.Write, settingsPath, approverSettings(2, "alice", "dave"))
}
