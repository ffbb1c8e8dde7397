package scenario

import (
	"crypto"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// OrdersPath is the route of break-glass orders.
const OrdersPath = "sys/breakglass/orders"

// Approver is an operator who has the key of their certificate.
type Approver struct {
	*Stage
	Key crypto.Signer
}

// NewApprover issues an operator certificate.
func (s *Stage) NewApprover(name string) *Approver {
	s.Helper()
	return s.BoundApprover(name, "")
}

// BoundApprover issues an operator certificate that is bound to an existing entity.
func (s *Stage) BoundApprover(name, entity string) *Approver {
	s.Helper()
	key, err := ca.NewKey()
	if err != nil {
		s.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		s.Fatal(err)
	}
	out := s.Must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{
		Name: name, Entity: entity, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request, TtlSeconds: 300 * 86400,
	})
	own := s.By("")
	own.Operator = Certificate(s, out.(*conclavev1.IssueCertificateResponse).Certificate)
	return &Approver{own, key}
}

// Sign signs a statement, and sends that as the approval of the order with an id.
func (a *Approver) Sign(id string, said *conclavev1.OrderStatement) error {
	signature, err := order.Sign(said, a.Key)
	if err == nil {
		_, err = a.Do(a.Request(engine.Write, OrdersPath+"/"+id+"/approve", &conclavev1.OrderApproval{Signature: signature}))
	}
	return err
}

// Approve signs an order, and fails the test on an error.
func (a *Approver) Approve(said *conclavev1.OrderStatement) {
	a.Helper()
	if err := a.Sign(said.Id, said); err != nil {
		a.Fatal(fault.Detail(err))
	}
}

// Incident is a cluster in which two of three approvers activate a break-glass order. Its jobs run
// only while a test waits.
type Incident struct {
	*Stage
	Alice, Bob, Carol *Approver
}

// NewIncident returns a cluster with the policies "ci" and "web", and a prod and a dev secret for
// each.
func NewIncident(t *testing.T, more ...engine.Engine) *Incident {
	s := New(t, more...).Unseal()
	r := &Incident{s, s.NewApprover("alice"), s.NewApprover("bob"), s.NewApprover("carol")}
	s.Op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}, {"name": "carol"}], "threshold": 2}`)
	s.Op(engine.Write, "sys/rotation/policies/ci", `{"path": "secret/ci/*", "max_age": "900d", "rotator": "generate"}`)
	for _, team := range []string{"ci", "web"} {
		s.Policy(team, `path "secret/data/`+team+`/*" { capabilities = ["read", "update"] }
			path "auth/token/create" { capabilities = ["update"] }`)
		for _, environment := range []string{"prod", "dev"} {
			in := Classed("first", conclavev1.Class_CLASS_PASSWORD)
			in.Metadata.Environment, in.Metadata.Owner = &environment, &team
			s.Must(engine.Write, "secret/data/"+team+"/"+environment, in)
		}
	}
	return r
}

// Statement returns an order for a selector whose terms are separated by spaces.
func Statement(selector string, actions ...string) *conclavev1.OrderStatement {
	return &conclavev1.OrderStatement{Selector: strings.Fields(selector), Actions: actions}
}

// TryPropose proposes an order as Alice.
func (r *Incident) TryPropose(in *conclavev1.OrderStatement) (*conclavev1.OrderStatement, error) {
	in.Incident, in.Reason, in.Expires = "INC-7", "a test", timestamppb.New(r.Node.Clock.Add(time.Hour))
	out, err := r.Do(r.Alice.Request(engine.Write, OrdersPath, in))
	o, _ := out.(*conclavev1.Order)
	return o.GetStatement(), err
}

// Propose proposes an order, and waits until its targets are staged.
func (r *Incident) Propose(in *conclavev1.OrderStatement) *conclavev1.OrderStatement {
	r.Helper()
	said, err := r.TryPropose(in)
	if err != nil {
		r.Fatal(fault.Detail(err))
	}
	r.Until(func() error {
		_, err := r.Alice.As("", engine.Read, OrdersPath+"/"+said.Id+"/targets", "")
		return err
	})
	return said
}

// Until runs the jobs until a function returns nil.
func (r *Incident) Until(holds func() error) {
	r.Helper()
	defer r.RunJobs()()
	testwait.Eventually(r, holds)
}

// Activate proposes and approves an order, without processing its targets.
func (r *Incident) Activate(in *conclavev1.OrderStatement) *conclavev1.OrderStatement {
	r.Helper()
	said := r.Propose(in)
	r.Alice.Approve(said)
	r.Bob.Approve(said)
	return said
}

// Undo activates the order that undoes another.
func (r *Incident) Undo(said *conclavev1.OrderStatement) {
	r.Helper()
	r.Activate(&conclavev1.OrderStatement{Actions: []string{order.Undo}, Undoes: said.Id})
}

// StateOf returns the state of an order.
func (r *Incident) StateOf(said *conclavev1.OrderStatement) string {
	return r.Alice.Op(engine.Read, OrdersPath+"/"+said.Id, "").Text("state")
}

// Finish runs the jobs until an order is done, and describes its targets.
func (r *Incident) Finish(said *conclavev1.OrderStatement) string {
	r.Helper()
	r.Until(func() error {
		if now := r.StateOf(said); now != order.Done {
			return fmt.Errorf("the order is %s", now)
		}
		return nil
	})
	return DescribeTargets(r.Alice.Must(engine.Read, OrdersPath+"/"+said.Id+"/targets", new(conclavev1.OrderTargetsRequest)).(*conclavev1.OrderTargets).Targets, true)
}

// DescribeTargets returns the sorted names of targets, optionally with their status.
func DescribeTargets(targets []*conclavev1.OrderTarget, status bool) string {
	var all []string
	for _, t := range targets {
		name := t.Kind
		switch t.Kind {
		case "secret", "role", "mount":
			name = t.Id
		case "token", "certificate":
			name = t.Name
		}
		if status {
			name += ":" + t.Status
		}
		if t.Late {
			name += ":late"
		}
		all = append(all, name)
	}
	slices.Sort(all)
	return strings.Join(all, " ")
}

// TargetsOf returns the targets of an order.
func (r *Incident) TargetsOf(said *conclavev1.OrderStatement) []*conclavev1.OrderTarget {
	r.Helper()
	return r.Alice.Must(engine.Read, OrdersPath+"/"+said.Id+"/targets", new(conclavev1.OrderTargetsRequest)).(*conclavev1.OrderTargets).Targets
}

// AwaitTarget runs the jobs until the only target has a status, and a detail that contains a text.
func (r *Incident) AwaitTarget(said *conclavev1.OrderStatement, state, status, detail string) {
	r.Helper()
	r.Until(func() error {
		if now, t := r.StateOf(said), r.TargetsOf(said)[0]; now != state || t.Status != status || !strings.Contains(t.Detail, detail) {
			return fmt.Errorf("the order is %s, with the target %v", now, t)
		}
		return nil
	})
}

// PlanOf returns the plan for a selector.
func (r *Incident) PlanOf(selector string, actions ...string) *conclavev1.Plan {
	r.Helper()
	in := &conclavev1.PlanRequest{Selector: strings.Fields(selector), Actions: actions}
	return r.Alice.Must(engine.Read, "sys/breakglass/plan", in).(*conclavev1.Plan)
}

// ExclusionsIn lists the items that a plan or order leaves out for a reason, as "ID: DETAIL" lines.
func ExclusionsIn(a Output, reason string) (text string) {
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

// LeftOut is ExclusionsIn for the plan of a selector.
func (r *Incident) LeftOut(selector, reason string, actions ...string) string {
	r.Helper()
	input, _ := json.Marshal(map[string]any{"selector": strings.Fields(selector), "actions": actions})
	return ExclusionsIn(r.Alice.Op(engine.Read, "sys/breakglass/plan", string(input)), reason)
}

// NamedToken creates a token with a display name.
func (r *Incident) NamedToken(name string, policies ...string) *conclavev1.LoginResponse {
	return r.Token(&conclavev1.CreateTokenRequest{DisplayName: name, Policies: policies})
}

// Served reports whether a token can read a secret.
func (r *Incident) Served(token, path string) bool {
	r.Helper()
	_, err := r.As(token, engine.Read, "secret/data/"+path, "")
	if err != nil && !fault.Is(err, fault.Denied) && !fault.Is(err, fault.Unauthenticated) {
		r.Fatal(fault.Detail(err))
	}
	return err == nil
}

// Wrapped reads a secret with response wrapping, and returns the wrapping token.
func (r *Incident) Wrapped(token, path string) string {
	r.Helper()
	request := r.By(token).Request(engine.Read, "secret/data/"+path, new(conclavev1.GetRequest))
	request.WrapTTL = time.Hour
	out, err := r.Do(request)
	if err != nil {
		r.Fatal(err)
	}
	return out.(*conclavev1.WrapInfo).Token
}

// RunnerLogin makes the role runner with the policy ci, and returns a login with one SecretID.
func (r *Incident) RunnerLogin() func() (string, error) {
	r.Op(engine.Write, "sys/auth/approle", `{"type": "approle"}`)
	r.Op(engine.Write, "auth/approle/role/runner", `{"role_id": "runner-id", "token_policies": "ci"}`)
	proof := `{"role_id": "runner-id", "secret_id": "` + r.Op(engine.Write, "auth/approle/role/runner/secret-id", `{}`).Text("secret_id") + `"}`
	return func() (string, error) {
		out, err := r.Do(r.Request(engine.Write, "auth/approle/login", &conclavev1.CallRequest{Input: []byte(proof)}))
		login, _ := out.(*conclavev1.LoginResponse)
		return login.GetToken(), err
	}
}
