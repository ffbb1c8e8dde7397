package breakglass

import (
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
)

// A residual target may still work although the order has nothing left to do about it. It keeps its
// order open until it has ended, or an approver accepts the risk.

func (e *entry) settleResidual(t *target) (status, detail string) {
	switch until := t.Shown.ResidualUntil; {
	case until != nil && !e.now.Before(until.AsTime()) && slices.Contains([]string{kindUnstored, kindUnexpired, kindLease}, t.Shown.Kind):
		return order.Done, "expired"
	case until != nil && !e.now.Before(until.AsTime()):
		if detail = "rotated, and the previous value has expired"; strings.HasSuffix(t.Shown.Detail, otherFields) {
			detail += otherFields
		}
		return order.Done, detail
	case e.AcceptedBy != "":
		return order.Accepted, t.Shown.Detail + "; accepted by " + e.AcceptedBy
	}
	return order.Residual, t.Shown.Detail
}

// eachResidual visits the residual targets.
func (e *entry) eachResidual(visit func(*target) error) error {
	for path, x := range e.tx.View.Scan(pagesPrefix+e.said.Id+"/", "") {
		if x.Version == 0 {
			continue
		}
		p, err := loadPage(e.tx, path)
		if err != nil {
			return err
		}
		for _, t := range p.Targets {
			if t.Shown.Status != order.Residual {
				continue
			}
			if err := visit(t); err != nil {
				return err
			}
		}
	}
	return nil
}

// watchResidual continues a residual order once the status of a cache or a created credential would
// change. Other residual targets only wait for a time.
func (s *Store) watchResidual(e *entry) error {
	has := func(kind string) bool {
		return slices.ContainsFunc(e.Order.Counts, func(c *conclavev1.OrderCount) bool { return c.Kind == kind && c.Status == order.Residual })
	}
	if !has(kindCache) {
		if err := e.heedTime(); err != nil || !has(kindUnexpired) {
			return err
		}
	}
	var until time.Time
	err := e.eachResidual(func(t *target) error {
		if t.Shown.Kind != kindCache && !isCreated(t) {
			if t.Shown.ResidualUntil.AsTime().After(until) {
				until = t.Shown.ResidualUntil.AsTime()
			}
			return nil
		}
		_, detail, err := s.hit(e, t)
		if detail != t.Shown.Detail {
			e.Step = stepWork
		}
		return err
	})
	if err != nil || e.Step != stepWork {
		return err
	}
	e.Order.ResidualUntil = nil // the remaining caches extend it again
	if until.After(e.now) {
		e.Order.ResidualUntil = timestamppb.New(until)
	}
	return nil
}

func (s *Store) accept(ctx context.Context, call *engine.Call, in *conclavev1.AcceptResidualRequest) (*conclavev1.Order, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	if strings.TrimSpace(in.Reason) == "" {
		return nil, invalid("specify why the remaining risk is acceptable")
	}
	if err := engine.CheckLine("the reason", in.Reason, 512); err != nil {
		return nil, err
	}
	table, err := cutoff.Load(e.tx)
	by := access.CallerOf(ctx)
	switch {
	case err != nil:
		return nil, err
	case !table.IsApprover(cutoff.WhoIs(e.tx.View, by).Serial):
		return nil, e.refuse("only an approver can accept residual targets; see 'conclave breakglass setup'")
	case e.Order.State != order.Residual:
		return nil, fault.New(fault.Precondition, "the order is %s; residual targets can be accepted only when no other target is in progress", e.Order.State)
	}
	e.AcceptedBy, e.Order.State, e.Step = by.Name, order.Running, stepWork
	e.event("accepted", "by %s, residual targets: %d; %s", by.Name, order.Count(e.Order.Counts, order.Residual), in.Reason)
	return e.Order, s.hand(e)
}
