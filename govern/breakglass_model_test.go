package govern_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/database"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/testsupport/dbtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// hurried is a node whose clock a test can advance while the jobs run.
type hurried struct {
	*scenario.Node
	ahead atomic.Int64
}

func (n *hurried) Now() time.Time { return n.Node.Now().Add(time.Duration(n.ahead.Load())) }

func (n *hurried) View(ctx context.Context) (*fsm.State, time.Time, error) {
	s, _, err := n.Node.View(ctx)
	return s, n.Now(), err
}

// modelOrder is a selector and its actions.
type modelOrder struct {
	namespace                   string
	paths, owners, environments []string
	caller                      *modelCaller
	revokes                     bool
}

func (o *modelOrder) statement() *conclavev1.OrderStatement {
	s := &conclavev1.OrderStatement{Actions: []string{order.Rotate}}
	terms := func(key string, values ...string) {
		for _, value := range values {
			s.Selector = append(s.Selector, key+"="+value)
		}
	}
	if o.namespace != "" {
		terms("namespace", o.namespace)
	}
	if o.caller != nil {
		terms("token", o.caller.Accessor)
	}
	terms("path", o.paths...)
	terms("owner", o.owners...)
	terms("environment", o.environments...)
	if o.revokes {
		s.Actions = append(s.Actions, order.Revoke)
	}
	return s
}

// expects says what the plan must do with a credential: "target", a reason, "" for any reason, or
// "outside" if it is in another namespace.
func (o *modelOrder) expects(c *modelCredential) string {
	inPlace := len(o.paths) == 0 || c.namespace == o.namespace &&
		slices.ContainsFunc(o.paths, func(p string) bool { return c.path == p || strings.HasPrefix(c.path, p+"/") })
	differs, lacks := false, false
	for have, wanted := range map[*string][]string{&c.owner: o.owners, &c.environment: o.environments} {
		if len(wanted) > 0 && !slices.Contains(wanted, strings.ToLower(*have)) {
			differs, lacks = differs || *have != "", lacks || *have == ""
		}
	}
	switch {
	case o.namespace != "" && c.namespace != o.namespace:
		return "outside"
	case c.holder != nil && !o.revokes, c.holder != nil && o.caller != nil && c.holder != o.caller:
		return ""
	case c.holder != nil && o.caller != nil:
		return "target"
	case !inPlace || differs:
		return order.NotSelected
	case o.caller != nil && !o.caller.reads(c):
		return order.NoAccess
	case lacks:
		return "missing-label"
	}
	return "target"
}

func (m *model) newOrder(n int) *modelOrder {
	some := func(all ...string) []string {
		m.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
		return all[:1+m.IntN(len(all)-1)]
	}
	o := &modelOrder{revokes: m.IntN(3) > 0 || n == 0}
	switch n % 5 {
	case 0:
		o.paths = append(some("kv/app", "kv/other", "old", "totp"), "kv/vendor", "db")
	case 1:
		o.caller, m.callers = m.callers[0], m.callers[1:]
	case 2:
		o.paths = some("kv/vendor", "kv/app/0", "db/static-roles", "db/creds/ro", "db/config/pg", "old")
	case 3:
		o.environments = some("prod", "dev", "test")
	case 4:
		o.namespace, o.paths = "team", []string{"kv"}
	}
	if n%5 != 0 && m.IntN(3) == 0 {
		o.owners = some("ann", "ben", "cy")
	}
	if n%5 != 0 && o.environments == nil && m.IntN(2) == 0 {
		o.environments = some("prod", "dev", "test")
	}
	return o
}

// checkPlan wants each credential exactly once, as a target or as an exclusion.
func (m *model) checkPlan(o *modelOrder) (targets []*modelCredential) {
	s := o.statement()
	plan := m.Alice.Must(engine.Read, "sys/breakglass/plan", &conclavev1.PlanRequest{Selector: s.Selector, Actions: s.Actions, Limit: 1000}).(*conclavev1.Plan)
	found := map[string][]string{}
	for _, t := range plan.Targets {
		found[t.Namespace+":"+t.Id] = append(found[t.Namespace+":"+t.Id], "target")
		if t.Id == "db/config/pg" && (t.Status != order.Manual || !strings.Contains(t.Detail, "snapshot")) {
			m.Errorf("there is no snapshot schedule, and the plan has %v", t)
		}
	}
	for _, x := range plan.Exclusions {
		for _, t := range x.Items {
			found[t.Namespace+":"+t.Id] = append(found[t.Namespace+":"+t.Id], x.Reason)
		}
	}
	for _, c := range m.credentials {
		got, want := found[c.id()], o.expects(c)
		switch {
		case want == "outside" && len(got) == 0:
		case len(got) != 1 || got[0] != want && (want != "" || got[0] == "target"):
			m.Errorf("%v: %s (owner %q, environment %q) is in the plan as %q, want %q", s, c.id(), c.owner, c.environment, got, want)
		case want == "target":
			targets = append(targets, c)
		}
		m.seen[want]++
	}
	return targets
}

// propose counts the approval deadline from the advanced clock, which Incident.Propose cannot see.
func (m *model) propose(o *modelOrder) *conclavev1.OrderStatement {
	s := o.statement()
	s.Incident, s.Reason, s.Expires = "INC-7", "a test", timestamppb.New(m.clock.Now().Add(time.Hour))
	return m.Alice.Must(engine.Write, scenario.OrdersPath, s).(*conclavev1.Order).Statement
}

// carryOut gives an order, and acts as its operator until every target is done. A target must never
// be done while its leaked value works.
func (m *model) carryOut(o *modelOrder) {
	targets, leaks := m.checkPlan(o), map[string]func() bool{}
	for _, c := range m.credentials {
		if leaks[c.id()] = c.leak(); leaks[c.id()] != nil && !leaks[c.id()]() {
			m.Fatalf("the value of %s does not work before the order", c.id())
		}
	}
	m.vendor.misbehave(m.Uint64())
	said := m.propose(o)
	m.Alice.Approve(said)
	m.Bob.Approve(said)
	verified := map[string]bool{}
	testwait.Within(m, 5*time.Minute, func() error {
		m.clock.ahead.Add(int64(20 * time.Second))
		if m.vendor.hanging.Load() > 0 { // another leader takes over
			m.stop()
			m.stop = m.RunJobs()
		}
		state, open := m.StateOf(said), []string(nil)
		for _, t := range m.TargetsOf(said) {
			id := t.Namespace + ":" + t.Id
			i := slices.IndexFunc(targets, func(c *modelCredential) bool { return c.id() == id })
			switch {
			case i < 0 && t.Kind == "token" && o.caller != nil, verified[id]:
				continue
			case i < 0:
				m.Fatalf("%v has the target %v, which is not in the plan", said, t)
			case t.Status == order.Done:
				if verified[id] = true; leaks[id] != nil && leaks[id]() {
					m.Fatalf("%v: the target %v is done, and its leaked value works", said, t)
				}
				m.seen[t.Kind+" done"]++
				continue
			case state == order.Done && t.Status == order.Manual:
				targets[i].replace()
			}
			m.seen[t.Status]++
			open = append(open, id+" "+t.Status+" "+t.Detail)
		}
		if state == order.Done && open != nil {
			m.Alice.Op(engine.Write, scenario.OrdersPath+"/"+said.Id+"/resume", "")
		}
		if state != order.Done || len(verified) < len(targets) {
			return fmt.Errorf("%v is %s, with %q", said, state, open)
		}
		return nil
	})
	for _, c := range m.credentials {
		if !verified[c.id()] && leaks[c.id()] != nil && !leaks[c.id()]() {
			m.Errorf("%v has replaced %s, which is no target", said, c.id())
		}
	}
	m.credentials = slices.DeleteFunc(m.credentials, func(c *modelCredential) bool { return verified[c.id()] && c.holder != nil })
}

// TestOrdersAgainstAModel generates mounts, labels, policies and orders. Its targets are a real
// PostgreSQL server, and an HTTP service that sometimes rejects, hangs or returns HTML.
func TestOrdersAgainstAModel(t *testing.T) {
	t.Parallel()
	pg, seed, seen := dbtest.PostgreSQL(t), testsize.Seed(t), map[string]int{}
	for round := range testsize.Rounds(6, 1) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			m := &model{Incident: scenario.NewIncident(t, database.Engine()), Rand: rand.New(rand.NewPCG(seed, uint64(round))), pg: pg, seen: seen}
			m.clock = &hurried{Node: m.Node}
			m.clock.ahead.Store(int64(time.Hour)) // as after slow orders, since each poll advances the clock
			m.Core.Join(m.clock)
			m.stop = m.RunJobs()
			defer func() { m.stop() }()
			m.generate(t, fmt.Sprint("r", round))
			for n := range 5 {
				for _, holder := range m.callers {
					m.lease(holder)
				}
				m.carryOut(m.newOrder(n))
			}
			maps.Insert(seen, maps.All(m.vendor.faults()))
		})
	}
	t.Log(seen)
	for _, want := range []string{"secret done", "static-credential done", "lease done", order.Manual, order.NotSelected, order.NoAccess, "missing-label", "reject", "hang", "html"} {
		if seen[want] == 0 {
			t.Errorf("no order has met the case %q", want)
		}
	}
}
