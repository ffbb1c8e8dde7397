package drill

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/span"
)

// MaxApprovalTime leaves the rest of the drill time within the hour that its credentials live.
const MaxApprovalTime = 45 * time.Minute

func (d *drill) checkApprovers(ctx context.Context) error {
	r, err := d.operator.BreakGlass().Readiness(ctx)
	if err != nil {
		return err
	}
	if r.Settings == nil {
		d.check("Approvers", "are configured", false, "none, so no real order is possible; run 'conclave breakglass setup'")
		d.ApprovalTime = 0
		return nil
	}
	able := r.GetPeople()
	needed := r.Settings.Threshold
	for _, rule := range r.Settings.Rules {
		needed = max(needed, rule.Threshold)
	}
	d.check("Approvers", fmt.Sprintf("at least %d available", needed), able >= needed, "%d of %d available", able, len(r.Settings.Approvers))
	if d.ApprovalTime == 0 {
		d.omit("One operator signed the orders; the other approvers were not involved.")
	}
	return nil
}

func (d *drill) undoOrder() *conclavev1.OrderStatement {
	return &conclavev1.OrderStatement{Actions: []string{order.Undo}, Undoes: d.report.Order}
}

// askApprovers has the real approvers sign the undo, which is harmless and not timed by the probes.
// It reports whether they did.
func (d *drill) askApprovers(ctx context.Context) (undone bool, err error) {
	if d.ApprovalTime == 0 {
		return false, nil
	}
	s, began, orders := d.undoOrder(), time.Now(), d.operator.BreakGlass()
	s.RehearseApproval = true
	o, err := d.propose(ctx, s)
	if err != nil {
		return false, err
	}
	id := o.Statement.Id
	withdraw := func(ctx context.Context) error {
		if _, err := orders.Withdraw(ctx, id); err != nil && !errors.Is(err, client.ErrPrecondition) { // it is no longer pending
			return err
		}
		return nil
	}
	d.undo = append(d.undo, withdraw)
	if _, err := orders.Approve(ctx, o.Statement); err != nil && !isRefusal(err) { // the operator need not be an approver
		return false, err
	}
	if d.AskApprovers != nil {
		d.AskApprovers(id)
	}
	for o.State == order.Pending {
		if late := time.Since(began) >= d.ApprovalTime; late {
			err = withdraw(ctx)
		} else {
			sleep.For(ctx, 5*poll)
		}
		if err != nil {
			return false, err
		}
		if o, err = orders.Order(ctx, id); err != nil {
			return false, err
		}
	}
	var names []string
	for _, a := range o.Approvals {
		names = append(names, ", "+a.Name)
	}
	d.check("Approval", fmt.Sprintf("%d approvers sign within %s", o.Required, span.String(d.ApprovalTime)), o.State == order.Done,
		"%d of %d signed in %v%s", len(names), o.Required, time.Since(began).Round(time.Second), strings.Join(names, ""))
	return o.State == order.Done, nil
}
