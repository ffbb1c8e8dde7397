// Package drill rehearses a break-glass order on a scope of its own, and reports what it measures.
//
// It is a client like any other, so it sees of each node what an intruder would.
package drill

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/drilltime"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

// The objectives.
const (
	planWithin    = 2 * time.Second
	cutOffWithin  = time.Second
	auditWithin   = 3 * time.Second
	doneWithin    = time.Minute
	recoverWithin = time.Minute
)

func allowed(objective time.Duration) time.Duration { return objective + drilltime.Allowance }

var actions = []string{order.Revoke, order.Disable, order.Rotate}

// poll is the pause between two looks at an order.
const poll = 50 * time.Millisecond

// Options configure a drill. All are optional.
type Options struct {
	// Databases are paths that give accounts, such as database/creds/ro.
	Databases []string
	// ApprovalTime makes the drill wait so long for the real approvers to sign one of its orders.
	// It is at most MaxApprovalTime.
	ApprovalTime time.Duration
	// AskApprovers is called with the ID of that order.
	AskApprovers func(order string)
}

type drill struct {
	Options
	config   client.Config
	operator *client.Client
	name     string
	// steps are those of the engines in use.
	steps []*conclavev1.DrillSteps_Step
	// authorities are the steps of the engines that issue certificates.
	authorities []*conclavev1.DrillSteps_Step
	report      *conclavev1.DrillReport
	// undo takes back what was built, the last first.
	undo []func(context.Context) error
}

// Run carries out a drill as the operator of a config, and removes what it has built. Databases are
// paths that give accounts, such as database/creds/ro. A missed objective is in the report, and no
// error. There may be a report besides an error, if something could not be removed.
func Run(ctx context.Context, config client.Config, databases ...string) (report *conclavev1.SignedDrillReport, err error) {
	return RunWith(ctx, config, Options{Databases: databases})
}

// RunWith is Run with options.
func RunWith(ctx context.Context, config client.Config, o Options) (report *conclavev1.SignedDrillReport, err error) {
	if o.ApprovalTime < 0 || o.ApprovalTime > MaxApprovalTime {
		return nil, fmt.Errorf("the time for approvals must be at most %s", span.String(MaxApprovalTime))
	}
	// After a failover, a context would send orders to one cluster and build the scope in the
	// other.
	if config, err = config.AtPrimary(ctx); err != nil {
		return nil, err
	}
	id := make([]byte, 6)
	_, _ = rand.Read(id) // never fails
	d := &drill{config: config, name: order.DrillPrefix + hex.EncodeToString(id), Options: o, report: new(conclavev1.DrillReport)}
	defer func() {
		for _, undo := range slices.Backward(d.undo) {
			if failed := undo(context.WithoutCancel(ctx)); failed != nil && !errors.Is(failed, client.ErrNotFound) {
				err = errors.Join(err, fmt.Errorf("failed to clean up part of %s; remove it manually: %w", d.name, failed))
			}
		}
	}()
	if d.operator, err = d.connect(config); err != nil {
		return nil, err
	}
	if err := d.rehearse(ctx); err != nil {
		return nil, err
	}
	return d.operator.BreakGlass().SignReport(ctx, d.report)
}

// DryRun plans an order on a live scope, and reports whether it could be carried out.
func DryRun(ctx context.Context, operator *client.Client, selector []string) (*conclavev1.SignedDrillReport, error) {
	d := &drill{operator: operator, report: &conclavev1.DrillReport{Selector: selector}}
	plan, err := d.plan(ctx, selector)
	if err != nil {
		return nil, err
	}
	manual := order.Count(plan.Counts, order.Manual)
	d.check("Approvers", "enough approvers are available, also after the order", plan.Obstacle == "", "%s", cmp.Or(plan.Obstacle, fmt.Sprintf("%d approvals required", plan.Required)))
	d.check("Rotation", "every secret has a rotator", manual == 0, "secrets without a rotator: %d", manual)
	d.report.Counts, d.report.Omitted = plan.Counts, plan.Warnings
	d.omit("The order was planned but not run, so no cut-off was measured.")
	return operator.BreakGlass().SignReport(ctx, d.report)
}

func (d *drill) check(name, objective string, passed bool, result string, args ...any) {
	d.report.Checks = append(d.report.Checks, &conclavev1.DrillReport_Check{Name: name, Objective: objective, Passed: passed, Result: fmt.Sprintf(result, args...)})
}

// omit says in the report what the drill has not covered.
func (d *drill) omit(format string, args ...any) {
	d.report.Omitted = append(d.report.Omitted, fmt.Sprintf(format, args...))
}

// judge is check for what has passed unless there is a problem.
func (d *drill) judge(name, objective string, problem error, result string, args ...any) {
	if problem != nil {
		d.check(name, objective, false, "%s", strings.ReplaceAll(problem.Error(), "\n", "; "))
		return
	}
	d.check(name, objective, true, result, args...)
}

func rounded(d time.Duration) time.Duration { return max(d, 0).Round(time.Millisecond) }

func (d *drill) plan(ctx context.Context, selector []string) (*conclavev1.Plan, error) {
	began := time.Now()
	plan, err := d.operator.BreakGlass().Plan(ctx, &conclavev1.PlanRequest{Selector: selector})
	took, n := time.Since(began), order.Count(plan.GetCounts())
	d.check("Plan", "finds targets within "+span.String(allowed(planWithin)), n > 0 && took <= allowed(planWithin), "%d targets found in %v", n, rounded(took))
	return plan, err
}

func (d *drill) propose(ctx context.Context, s *conclavev1.OrderStatement) (*conclavev1.Order, error) {
	s.Incident, s.Reason, s.Drill, s.Expires = d.name, "a drill", true, timestamppb.New(time.Now().Add(time.Hour))
	return d.operator.BreakGlass().Propose(ctx, s)
}

// give proposes an order of the drill, and approves it.
func (d *drill) give(ctx context.Context, s *conclavev1.OrderStatement) (*conclavev1.Order, error) {
	proposed, err := d.propose(ctx, s)
	if err != nil {
		return nil, err
	}
	return d.operator.BreakGlass().Approve(ctx, proposed.Statement)
}

func (d *drill) rehearse(ctx context.Context) error {
	if err := cmp.Or(d.checkApprovers(ctx), d.chooseSteps(ctx)); err != nil {
		return err
	}
	canary, err := d.build(ctx, d.name)
	if err != nil {
		return err
	}
	if err := canary.plant(ctx); err != nil {
		return err
	}
	certificates, err := canary.issue(ctx)
	if err != nil {
		return err
	}
	control, err := d.build(ctx, d.name+"-control")
	if err != nil {
		return err
	}
	selector := []string{"namespace=" + d.name}
	if _, err := d.plan(ctx, selector); err != nil {
		return err
	}
	nodes, stop, err := d.probe(ctx, canary)
	if err != nil {
		return err
	}
	defer stop()
	o, err := d.give(ctx, &conclavev1.OrderStatement{Selector: selector, Actions: actions})
	if err != nil {
		return err
	}
	acknowledged := time.Now()
	d.report.Order = o.Statement.Id
	if o, err = d.await(ctx, acknowledged, len(canary.leases)); err != nil {
		return err
	}
	excludeUnconfirmed(nodes, o)
	sleep.For(ctx, time.Until(acknowledged.Add(2*cutOffWithin)))
	for _, n := range nodes {
		n.awaitCutOff(ctx, acknowledged)
	}
	stop()
	for _, n := range nodes {
		calls, watches, problem := n.cutOff(acknowledged)
		d.judge("Cut-off on "+n.id, "no later request succeeds, and all access is blocked within "+span.String(allowed(cutOffWithin)), problem, "requests blocked in %v, watch closed in %v", calls, watches)
	}
	if !nodes[0].shared {
		d.checkLists(ctx, nodes, certificates)
	}
	d.judge("Logins", "are rejected", canary.refusesLogin(ctx), "login rejected")
	d.judge("Outside the scope", "nothing is affected", errors.Join(d.checkTargets(ctx, canary), control.untouched(ctx)), "all targets belong to the drill, and the control namespace still works")
	if !nodes[0].shared { // each node has its own log
		d.judge("Audit", "records every event, target and read", awaitAudit(ctx, nodes, o), "%d events and %d targets recorded", len(o.Timeline), order.Count(o.Counts))
	}
	undone, err := d.askApprovers(ctx)
	if err != nil {
		return err
	}
	began := time.Now()
	problem := d.recover(ctx, canary, undone)
	d.judge("Recovery", "after undo, a new login reads the rotated values within "+span.String(recoverWithin), problem, "access restored in %v", rounded(time.Since(began)))
	return cmp.Or(d.checkSteps(ctx, canary), ctx.Err())
}

// await follows the order until it is done, or too late.
func (d *drill) await(ctx context.Context, since time.Time, accounts int) (o *conclavev1.Order, err error) {
	gone, goneAfter := 0, time.Duration(0)
	for o.GetState() != order.Done && time.Since(since) < doneWithin {
		sleep.For(ctx, poll)
		if o, err = d.operator.BreakGlass().Order(ctx, d.report.Order); err != nil {
			return nil, err
		}
		for _, c := range o.Counts {
			if c.Kind == "lease" && c.Status == order.Done && int(c.Count) > gone {
				gone, goneAfter = int(c.Count), time.Since(since)
			}
		}
	}
	done, all := order.Count(o.Counts, order.Done), order.Count(o.Counts)-d.manualSteps()-len(d.authorities) // checkSteps has the others, and issuers are left to people
	d.check("Order", "all targets are done within "+span.String(doneWithin), o.State == order.Done && done == all, "%d of %d completed in %v", done, all, rounded(time.Since(since)))
	if accounts == 0 {
		d.omit("No database was specified, so no dynamic credentials were revoked.")
	} else {
		d.check("Database accounts", "the database confirms that the accounts are dropped within "+span.String(doneWithin), gone == accounts, "%d of %d completed in %v", gone, accounts, rounded(goneAfter))
	}
	return o, nil
}

func (d *drill) checkTargets(ctx context.Context, canary *scope) error {
	all, err := d.operator.BreakGlass().Targets(ctx, d.report.Order)
	for _, t := range all {
		if t.Namespace != d.name && t.Name != d.name && !slices.Contains(canary.leases, t.Id) {
			return fmt.Errorf("the order affected the %s %s", t.Kind, t.Id)
		}
	}
	return err
}

// awaitAudit repeats checkAudit, because the last event follows its commit.
func awaitAudit(ctx context.Context, nodes []*node, o *conclavev1.Order) error {
	if err := checkPresent(nodes); err != nil {
		return err
	}
	for left := allowed(auditWithin); ; left -= time.Second {
		problem := checkAudit(ctx, nodes, o)
		if problem == nil || errors.Is(problem, client.ErrUnavailable) {
			return problem
		}
		if left <= 0 || !sleep.For(ctx, time.Second) {
			return problem
		}
	}
}

func checkAudit(ctx context.Context, nodes []*node, o *conclavev1.Order) error {
	events, targets := map[uint32]bool{}, 0
	for _, n := range nodes {
		found, err := n.operator.BreakGlass().Audited(ctx, o.Statement.Id)
		if err != nil {
			return fmt.Errorf("%s: %w", n.id, err)
		}
		if int(found.Reads) < n.reads() {
			return fmt.Errorf("%s served %d reads, but its audit log has %d", n.id, n.reads(), found.Reads)
		}
		for _, i := range found.Events {
			events[i] = true
		}
		targets += int(found.Targets)
	}
	if len(events) < len(o.Timeline) || targets < order.Count(o.Counts) {
		return fmt.Errorf("the logs have %d of %d events, and %d of %d targets", len(events), len(o.Timeline), targets, order.Count(o.Counts))
	}
	return nil
}

func (d *drill) recover(ctx context.Context, canary *scope, undone bool) error {
	ctx, cancel := context.WithTimeout(ctx, recoverWithin)
	defer cancel()
	if !undone {
		if _, err := d.give(ctx, d.undoOrder()); err != nil {
			return err
		}
	}
	for kind, config := range canary.callers {
		if _, err := canary.read(ctx, config); !isRefusal(err) {
			return fmt.Errorf("the revoked %s is accepted after undo", kind)
		}
	}
	token, err := canary.login(ctx)
	if err != nil {
		return err
	}
	value, err := canary.read(ctx, canary.bearing(token))
	if err == nil && value == canary.value {
		err = errors.New("the secret still has its old value")
	}
	return err
}
