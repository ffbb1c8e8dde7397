package core_test

import (
	"crypto"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// approver is an operator who has the key of their certificate.
type approver struct {
	*stage
	key crypto.Signer
}

func (s *stage) newApprover(name string) *approver {
	s.Helper()
	key, err := ca.NewKey()
	if err != nil {
		s.Fatal(err)
	}
	request, err := ca.Request(key)
	if err != nil {
		s.Fatal(err)
	}
	out := s.must(engine.Write, "sys/certificates", &conclavev1.IssueCertificateRequest{Name: name, Role: conclavev1.Role_ROLE_OPERATOR, CertificateRequest: request, TtlSeconds: 300 * 86400})
	own := s.by("")
	own.Operator = parse(s, out.(*conclavev1.IssueCertificateResponse).Certificate)
	return &approver{own, key}
}

const ordersPath = "sys/breakglass/orders"

// sign signs a statement, and sends that as the approval of the order with an id.
func (a *approver) sign(id string, said *conclavev1.OrderStatement) error {
	signature, err := order.Sign(said, a.key)
	if err == nil {
		_, err = a.do(a.request(engine.Write, ordersPath+"/"+id+"/approve", &conclavev1.OrderApproval{Signature: signature}))
	}
	return err
}

func (a *approver) approve(said *conclavev1.OrderStatement) {
	a.Helper()
	if err := a.sign(said.Id, said); err != nil {
		a.Fatal(fault.Detail(err))
	}
}

// response is a cluster in which two of three approve. Its jobs run only while a test waits.
type response struct {
	*stage
	alice, bob, carol *approver
}

func setUpResponse(t *testing.T, more ...engine.Engine) *response {
	s := setUp(t, more...).unseal()
	r := &response{s, s.newApprover("alice"), s.newApprover("bob"), s.newApprover("carol")}
	s.op(engine.Write, "sys/breakglass/settings", `{"approvers": [{"name": "alice"}, {"name": "bob"}, {"name": "carol"}], "threshold": 2}`)
	s.op(engine.Write, "sys/rotation/policies/ci", `{"path": "secret/ci/*", "max_age": "900d", "rotator": "generate"}`)
	for _, team := range []string{"ci", "web"} {
		s.policy(team, `path "secret/data/`+team+`/*" { capabilities = ["read", "update"] }
			path "auth/token/create" { capabilities = ["update"] }`)
		for _, environment := range []string{"prod", "dev"} {
			in := classed("first", conclavev1.Class_CLASS_PASSWORD)
			in.Metadata.Environment, in.Metadata.Owner = &environment, &team
			s.must(engine.Write, "secret/data/"+team+"/"+environment, in)
		}
	}
	return r
}

func statement(selector string, actions ...string) *conclavev1.OrderStatement {
	return &conclavev1.OrderStatement{Selector: strings.Fields(selector), Actions: actions}
}

func (r *response) tryPropose(in *conclavev1.OrderStatement) (*conclavev1.OrderStatement, error) {
	in.Incident, in.Reason, in.Expires = "INC-7", "a test", timestamppb.New(r.node.clock.Add(time.Hour))
	out, err := r.do(r.alice.request(engine.Write, ordersPath, in))
	o, _ := out.(*conclavev1.Order)
	return o.GetStatement(), err
}

// propose returns once the targets are staged.
func (r *response) propose(in *conclavev1.OrderStatement) *conclavev1.OrderStatement {
	r.Helper()
	said, err := r.tryPropose(in)
	if err != nil {
		r.Fatal(fault.Detail(err))
	}
	r.until(func() error {
		_, err := r.alice.as("", engine.Read, ordersPath+"/"+said.Id+"/targets", "")
		return err
	})
	return said
}

func (r *response) until(holds func() error) {
	r.Helper()
	defer r.runJobs()()
	testwait.Eventually(r, holds)
}

// give puts an order in force, and leaves its targets as they are.
func (r *response) give(in *conclavev1.OrderStatement) *conclavev1.OrderStatement {
	r.Helper()
	said := r.propose(in)
	r.alice.approve(said)
	r.bob.approve(said)
	return said
}

func (r *response) undo(said *conclavev1.OrderStatement) {
	r.Helper()
	r.give(&conclavev1.OrderStatement{Actions: []string{order.Undo}, Undoes: said.Id})
}

func (r *response) stateOf(said *conclavev1.OrderStatement) string {
	return r.alice.op(engine.Read, ordersPath+"/"+said.Id, "").text("state")
}

// finish carries an order out, and returns its targets.
func (r *response) finish(said *conclavev1.OrderStatement) string {
	r.Helper()
	r.until(func() error {
		if now := r.stateOf(said); now != order.Done {
			return fmt.Errorf("the order is %s", now)
		}
		return nil
	})
	return listed(r.alice.must(engine.Read, ordersPath+"/"+said.Id+"/targets", new(conclavev1.OrderTargetsRequest)).(*conclavev1.OrderTargets).Targets, true)
}

// listed names targets by what a test can know of them.
func listed(targets []*conclavev1.OrderTarget, status bool) string {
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

func (r *response) named(name string, policies ...string) *conclavev1.LoginResponse {
	return r.token(&conclavev1.CreateTokenRequest{DisplayName: name, Policies: policies})
}

func (r *response) served(token, path string) bool {
	r.Helper()
	_, err := r.as(token, engine.Read, "secret/data/"+path, "")
	if err != nil && !fault.Is(err, fault.Denied) && !fault.Is(err, fault.Unauthenticated) {
		r.Fatal(fault.Detail(err))
	}
	return err == nil
}

// alarmNode keeps all alarms.
type alarmNode struct {
	*alone
	raised sync.Map
}

func (n *alarmNode) Alarm(_, text string) { n.raised.Store(text, true) }

func (r *response) awaitAlarm(part string) {
	r.Helper()
	n := &alarmNode{alone: r.node}
	r.core.Join(n)
	r.until(func() error {
		for text := range n.raised.Range {
			if strings.Contains(text.(string), part) {
				return nil
			}
		}
		return fmt.Errorf("no alarm says %q", part)
	})
}
