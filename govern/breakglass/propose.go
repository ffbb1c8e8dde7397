package breakglass

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

const (
	// maxUnapproved is for each proposer, so that nobody takes the room of the others.
	maxUnapproved = 100
	// maxApproval is how long an order may wait for its approvals.
	maxApproval = 7 * day
	// headroom is what the usual bound leaves for logins between the plan and the approval.
	headroom = 1000
)

func (s *Store) propose(ctx context.Context, call *engine.Call, in *conclavev1.OrderStatement) (*conclavev1.Order, error) {
	tx, by := state.Whole(call.Tx), access.CallerOf(ctx)
	table, err := cutoff.Load(tx)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(checkStatement(in, call.Now), checkRoom(tx.View, personOf(by))); err != nil {
		return nil, err
	}
	if table.Settings == nil && needsApprovers(in) {
		return nil, errNoApprovers
	}
	said := proto.CloneOf(in)
	said.Id, said.Cluster, said.Proposer = state.NewID(), state.Cluster(s.Host.State()), fmt.Sprintf("%s (%s %s)", by.Name, by.Kind, by.ID)
	said.Actions = access.Sorted(said.Actions)
	if said.Selector, err = s.Findings.ExpandSelector(ctx, tx.View, call.Now, said.Selector); err != nil {
		return nil, err
	}
	record := &peerv1.OrderRecord{Order: &conclavev1.Order{Statement: said, State: order.Pending}, Step: stepApprove, Proposer: personOf(by), Proposed: tx.View.Position()}
	e := &entry{OrderRecord: record, said: said, tx: tx, now: call.Now}
	switch {
	case e.has(order.Access):
		said.Policies, err = policiesOf(tx, said)
	case e.has(order.Configure):
		said.Settings, err = s.checkSettings(tx.View, call.Now, table, said.Settings)
	case !e.has(order.Undo):
		e.Step = stepStage
		e.Scope, err = s.scopeOf(call, e)
	}
	if err != nil {
		return nil, err
	}
	found, err := s.assess(ctx, call, e, table)
	if err != nil {
		return nil, err
	}
	if found != nil {
		e.Traces, e.Compared = true, found.comparedFor(by)
		said.Bound = cmp.Or(said.Bound, uint32(2*len(found.targets)+headroom))
		e.Order.Counts, e.Order.Warnings, e.Order.Exclusions = countsOf(found.targets), found.cautions(), found.exclusions()
		if err := e.checkScope(table, found); err != nil {
			return nil, err
		}
	}
	e.event("proposed", "by %s: %s; %s", said.Proposer, order.Summary(said), said.Reason)
	return e.Order, s.hand(e)
}

// needsApprovers is false for the orders of a drill that any operator can sign.
func needsApprovers(s *conclavev1.OrderStatement) bool { return !s.Drill || s.RehearseApproval }

// personOf is the same for all tokens of an entity.
func personOf(c *access.Caller) string {
	if c.Entity != nil {
		return c.Entity.ID
	}
	return c.ID
}

func checkStatement(in *conclavev1.OrderStatement, now time.Time) error {
	has := func(action string) bool { return slices.Contains(in.Actions, action) }
	alone := has(order.Access) || has(order.Undo) || has(order.Configure)
	switch {
	case strings.TrimSpace(in.Incident) == "" || strings.TrimSpace(in.Reason) == "":
		return invalid("an order requires an incident ID and a reason")
	case !in.Expires.IsValid() || !in.Expires.AsTime().After(now) || in.Expires.AsTime().Sub(now) > maxApproval:
		return invalid("the approval deadline of an order must be within the next 7 days")
	case in.Id+in.Cluster+in.Proposer != "" || len(in.Policies) > 0:
		return invalid("the cluster sets id, cluster, proposer and policies; omit them")
	case alone && (len(in.Actions) > 1 || len(in.Selector) > 0 || in.Bound != 0 || in.Drill && !has(order.Undo)):
		return invalid("access, undo and configure cannot be combined with a selector, a bound or other actions")
	case has(order.Undo) != (in.Undoes != ""), has(order.Configure) != (in.Settings != nil), has(order.Access) != (in.Role != "" || in.TtlSeconds != 0):
		return invalid("undo requires undoes, configure requires settings, and access requires role and ttl; other actions accept none of these")
	case in.RehearseApproval && (!in.Drill || !has(order.Undo)):
		return invalid("rehearse_approval applies only to the undo order of a drill")
	case in.Emergency && (has(order.Undo) || has(order.Configure) || in.Drill):
		return invalid("a single operator cannot undo an order, change the approvers or run a drill as an emergency")
	}
	return cmp.Or(engine.CheckLine("the incident ID", in.Incident, 64), engine.CheckLine("the reason", in.Reason, 512))
}

func checkRoom(root *state.View, proposer string) error {
	n := 0
	for _, x := range root.Scan(ordersPrefix, "") {
		if x.Owner == proposer && x.Version == 0 {
			n++
		}
	}
	if n >= maxUnapproved {
		return fault.New(fault.Precondition, "%d of your recent orders have not taken effect; another operator must propose this one", n)
	}
	return nil
}

func (s *Store) scopeOf(call *engine.Call, e *entry) (*peerv1.Scope, error) {
	scope, err := s.resolveFor(call, e.tx.View, e.said.Selector)
	if err == nil && e.said.Drill {
		scope.Canary, err = canaryOf(e)
	}
	if err != nil {
		return nil, err
	}
	return scope, checkActions(cutoff.NewScope(scope), e.said.Actions)
}

// assessment is what an order would hit now, and how many approvals that takes.
type assessment struct {
	*search
	approvals uint32
}

// assess sets how many approvals an order needs now. If it has a selector, it returns what that
// matches. The search is made once for a call, however often that is computed.
func (s *Store) assess(ctx context.Context, call *engine.Call, e *entry, table *cutoff.Table) (*search, error) {
	if e.has(order.Undo) {
		undone, err := e.undone()
		if err != nil {
			return nil, err
		}
		if e.Order.Required = min(max(undone.Order.Required, table.Settings.GetThreshold()), table.Highest()); !needsApprovers(e.said) {
			e.Order.Required = 1
		}
		return nil, nil
	}
	if e.Scope == nil {
		if e.Order.Required = table.Highest(); e.has(order.Configure) { // or a lost key could not be replaced
			approvers, err := table.Approvers(s.Tokens, e.tx.View, e.now)
			if err != nil {
				return nil, err
			}
			e.Order.Required = approvers.Attainable()
		}
		return nil, nil
	}
	a, err := engine.Ask(ctx, call, "assess", func(ctx context.Context) (a assessment, err error) {
		q := s.inquire(ctx, e.Scope, e.said.Actions, usualListed)
		err = domain.Read(s.Host, func(root *state.View) (err error) {
			if a.search, err = s.search(ctx, root, q); err == nil && !e.said.Drill {
				a.approvals, err = a.required(ctx)
			}
			return err
		})
		return a, err
	})
	if err != nil {
		return nil, err
	}
	e.Order.Required, e.Scope = max(a.approvals, 1), a.scope.Scope
	return a.search, nil
}

// undone is the order that an order to undo names.
func (e *entry) undone() (*entry, error) {
	other, err := load(e.tx, e.now, e.said.Undoes)
	switch {
	case err != nil:
		return nil, err
	case other.Order.State == order.Pending:
		return nil, fault.New(fault.Precondition, "that order is not approved yet; its proposer can withdraw it with 'conclave breakglass withdraw'")
	case !other.inForce():
		return nil, fault.New(fault.Precondition, "that order has nothing in force to undo; revocations and rotations are permanent")
	case e.said.Drill != other.said.Drill:
		return nil, invalid("a drill can undo only its own order")
	}
	return other, nil
}

// checkScope refuses an order that hits more than its bound, or too many approvers.
func (e *entry) checkScope(table *cutoff.Table, found *search) error {
	if n := len(found.targets); n > int(e.said.Bound) {
		return fault.New(fault.Precondition, "the order now has %d targets, which exceeds its bound of %d; propose it with a higher bound", n, e.said.Bound)
	}
	if e.said.Drill {
		return nil
	}
	required := e.Order.Required
	if e.said.Emergency { // it is for the day when too few can act, and must only leave no fewer
		approvers, err := table.Approvers(found.Tokens, e.tx.View, e.now)
		if err != nil {
			return err
		}
		required = min(required, approvers.People)
	}
	return found.checkApprovers(table, e.tx.View, e.now, e.said.Actions, required)
}

func (s *Store) withdraw(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Order, error) {
	e, err := named(call)
	switch {
	case err != nil:
		return nil, err
	case e.Proposer != personOf(access.CallerOf(ctx)):
		return nil, e.refuse("only the proposer can withdraw an order; an unapproved order expires automatically")
	case e.Order.State != order.Pending:
		return nil, fault.New(fault.Precondition, "the order is %s, and can be withdrawn only while it is pending", e.Order.State)
	}
	e.Order.State, e.Step = order.Withdrawn, ""
	e.event("withdrawn", "by its proposer")
	return e.Order, s.hand(e)
}
