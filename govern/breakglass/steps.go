package breakglass

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/credential/inventory"
	"github.com/conclave-secrets/conclave/core/iam/cutoff"
	"github.com/conclave-secrets/conclave/core/iam/token"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/confirmation"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/lifecycle/rotation"
)

// The steps of an order. One that has ended has none.
//
//	stage    the targets of the plan are stored, without any effect
//	approve  it waits for approvals; the last one puts it in force
//	access   emergency access lasts
//	collect  what has come to match since the plan is added, which the cut-off has stopped by now
//	work     each target is revoked or rotated, and watched until that is done
//	residual it waits until the residual targets end, or an approver accepts them
//	trace    what the created credentials have created before they ended is added
//	resume   targets that have failed, or were left to people, are planned again
//	review   the alarm for an approver who has acted alone lasts
const (
	stepStage    = "stage"
	stepApprove  = "approve"
	stepAccess   = "access"
	stepCollect  = "collect"
	stepWork     = "work"
	stepResidual = "residual"
	stepTrace    = "trace"
	stepResume   = "resume"
	stepReview   = "review"
)

const (
	// lastReads is how long it takes until nodes that were not asked have reported their readers.
	lastReads = 12 * time.Second
	// sealAfter is how long targets outside can put off the action seal.
	sealAfter = time.Minute
	// maxTouched leaves room in a transaction for the largest change of one more target.
	maxTouched = 2000
)

// advance takes the next step of an order, and reports whether another one may follow at once.
func (s *Store) advance(ctx context.Context, id string) (went bool, err error) {
	defer func() { // or one order would end one leader after the other
		if p := recover(); p != nil {
			err = fault.Caught(p)
		}
	}()
	var e *entry
	if err := s.look(id, func(found *entry) error { e = found; return nil }); err != nil {
		return false, err
	}
	if int(e.Recorded) < len(e.Order.Timeline) {
		return s.recordEvents(ctx, e)
	}
	switch e.Step {
	case stepStage:
		return s.stage(ctx, e)
	case stepCollect:
		return s.collect(ctx, e)
	case stepWork:
		return s.work(ctx, e)
	case stepResidual:
		return s.change(ctx, e, "time", s.watchResidual)
	case stepTrace:
		return s.trace(ctx, e)
	case stepResume:
		return s.replan(ctx, e)
	}
	return s.change(ctx, e, "time", (*entry).heedTime)
}

// heedTime ends the steps that wait for a time.
func (e *entry) heedTime() error {
	switch {
	case e.Step == stepApprove && !e.now.Before(e.said.Expires.AsTime()):
		e.Order.State, e.Step = order.Expired, ""
		e.event("expired", "with %d of %d approvals", len(e.Order.Approvals), e.Order.Required)
	case e.Step == stepAccess && (e.accessLeft() <= 0 || e.Token != "" && e.tx.View.RevisionOf(token.Prefix+e.Token) == 0):
		e.endAccess()
	case e.Step == stepResidual && e.Order.ResidualUntil != nil && !e.now.Before(e.Order.ResidualUntil.AsTime()):
		e.Step, e.Order.ResidualUntil = stepWork, nil
	case e.Step == stepReview && e.age() >= day:
		table, err := cutoff.Load(e.tx)
		if err == nil && !e.unreviewed(table) {
			e.Step = ""
		}
		return err
	}
	return nil
}

func (e *entry) changeCutoff(change func(*peerv1.Cutoff)) error {
	table, err := cutoff.Load(e.tx)
	if err != nil || table.Of(e.said.Id) == nil {
		return err
	}
	change(table.Of(e.said.Id))
	return table.Save(e.tx)
}

// work goes once through the targets that are not done. A page that fails holds up no other.
func (s *Store) work(ctx context.Context, seen *entry) (went bool, failed error) {
	for path, x := range seen.tx.View.Scan(pagesPrefix+seen.said.Id+"/", "") {
		if x.Version != 0 && ctx.Err() == nil {
			_, err := s.change(ctx, seen, stepWork, func(e *entry) error { return s.workOn(e, path) })
			failed = cmp.Or(failed, err)
		}
	}
	nodes, err := s.confirmIfFinished(ctx, seen.said.Id)
	if err == nil && nodes != nil {
		err = s.reopenRelapsed(ctx, seen)
	}
	if err == nil {
		went, err = s.change(ctx, seen, "conclude", func(e *entry) error { return e.conclude(nodes) })
	}
	return went, cmp.Or(failed, err)
}

// workOn buffers what happens to the targets of a page together with their status, so each is hit
// once.
func (s *Store) workOn(e *entry, path string) error {
	p, err := loadPage(e.tx, path)
	if err != nil {
		return err
	}
	changed := false
	e.beginPage()
	for _, t := range p.Targets {
		if !isOpen(t) || e.tx.Touched() > maxTouched {
			continue
		}
		status, detail, err := s.hit(e, t)
		if err != nil {
			return err
		}
		if status != t.Shown.Status || detail != t.Shown.Detail {
			e.setStatus(t, status, detail)
			changed = true
		}
	}
	if !changed {
		return nil
	}
	return cmp.Or(s.noteRevoked(e), p.save(e.tx))
}

// beginPage prepares the entry for hits in one transaction.
func (e *entry) beginPage() {
	e.revoking, e.marking = map[state.Key]*engine.Call{}, e.hasUnmarkedSecrets()
	e.suspending, e.rotators = e.hasOpenOutlets(), map[string]func(*inventory.Item) rotation.Rotator{}
}

func (e *entry) setStatus(t *target, status, detail string) {
	e.Order.Counts = recount(e.Order.Counts, t.Shown, -1)
	t.Shown.Status, t.Shown.Detail = status, detail
	e.Order.Counts = recount(e.Order.Counts, t.Shown, 1)
}

// awaitsRelease reports whether the order still blocks the logins of the callers that it revokes.
func (e *entry) awaitsRelease() bool { return e.has(order.Revoke) && e.Scope.Node == "" && !e.Revoked }

func (e *entry) awaitsSeal() bool { return e.has(order.Seal) && !e.Sealed }

// conclude takes the next of the steps that follow the targets. The last step requires nodes.
func (e *entry) conclude(nodes *conclavev1.NodeConfirmation) error {
	counts := e.Order.Counts
	planned, waiting := order.Count(counts, order.Planned), order.Count(counts, order.Waiting)
	switch {
	case e.awaitsRelease() && planned == 0:
		e.Revoked = true
		e.event("revoked", "revocation is complete, and only the other actions of the order can still block logins")
		return e.changeCutoff(e.release)
	case e.awaitsSeal() && (planned+waiting == 0 || e.age() >= sealAfter):
		e.Sealed = true
		e.event("sealed", "targets waiting for unseal: %d", planned+waiting)
		return e.tx.OrderSeal(e.now)
	case planned+waiting == 0 && order.Count(counts, order.Residual) > 0:
		if e.AcceptedBy != "" { // the next pass updates the rest
			return nil
		}
		if e.Order.State != order.Residual {
			e.event("residual", "targets that may still work: %d", order.Count(counts, order.Residual))
		}
		e.Order.State, e.Step = order.Residual, stepResidual
		return e.changeCutoff(e.noteLeftovers)
	case planned+waiting == 0 && e.CreatedEnded: // an acceptance does not cover what is found now
		e.Order.State, e.Step, e.AcceptedBy = order.Running, stepTrace, ""
	case planned+waiting == 0 && nodes != nil:
		e.Order.Confirmation = nodes
		e.AcceptedBy, e.Order.ResidualUntil = "", nil
		if e.Order.State, e.Step = order.Done, ""; e.said.Emergency {
			e.Step = stepReview
		}
		e.event("done", "done: %d, manual action required: %d, failed: %d; %s",
			order.Count(counts, order.Done), order.Count(counts, order.Manual), order.Count(counts, order.Failed), confirmation.Summary(nodes))
		return e.changeCutoff(e.noteLeftovers)
	}
	return nil
}

// release lets the callers of a scope log in again. Their batch tokens are stored nowhere, so these
// are refused for as long as one can live.
func (e *entry) release(c *peerv1.Cutoff) {
	e.noteLeftovers(c)
	c.Actions = slices.DeleteFunc(c.Actions, func(action string) bool { return action == order.Revoke })
	if scope, at := cutoff.NewScope(c.Scope), e.tx.View.Revision(); scope.NamesCallers() || scope.Whole() {
		c.Epoch, c.Index, c.BatchUntil = at.Epoch, e.tx.View.Position(), e.batchUntil()
	}
}

// batchUntil is when all batch tokens that exist now have expired.
func (e *entry) batchUntil() int64 { return e.now.Add(token.MaxTTL + day).Unix() }

func (e *entry) noteLeftovers(c *peerv1.Cutoff) {
	c.Leftovers = e.has(order.Revoke) && slices.ContainsFunc(e.Order.Counts, func(n *conclavev1.OrderCount) bool { return n.Kind == kindToken && n.Status == order.Failed })
}

// resume has targets outside asked again at once, and the job look again at what has failed or was
// left to people.
func (s *Store) resume(ctx context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Order, error) {
	e, err := named(call)
	if err != nil {
		return nil, err
	}
	if e.Activated == 0 {
		return nil, e.refuse("the order is %s, with %d of %d approvals", e.Order.State, len(e.Order.Approvals), e.Order.Required)
	}
	e.tx.After(func(context.Context) error { s.Intents.Retry(); return nil })
	if order.Count(e.Order.Counts, order.Failed, order.Manual) > 0 {
		e.beginResume(false)
		e.event("resumed", "by %s", access.CallerOf(ctx).Name)
	}
	return e.Order, s.hand(e)
}

func (e *entry) beginResume(onlyReplaced bool) {
	e.Order.State, e.Step, e.AcceptedBy = order.Running, stepResume, ""
	e.Order.Confirmation, e.OnlyReplaced = nil, onlyReplaced
}

func (s *Store) replan(ctx context.Context, seen *entry) (bool, error) {
	all, err := s.revise(ctx, seen.said.Id, nil, func(root *state.View, t *target) bool {
		// Nothing can verify a manual lease later, because it has ended.
		again := t.Shown.Status == order.Failed || t.Shown.Status == order.Manual && !strings.HasPrefix(t.Record, state.LeasesPrefix)
		if seen.OnlyReplaced { // a copy only follows its secret
			again = again && t.Shown.Kind == kindCopy || s.isReplaced(seen, root, t)
		}
		if again = again || s.hasRelapsed(seen, root, t); again {
			t.Shown.Status = order.Planned
		}
		return again
	})
	complete := true
	if err == nil && seen.Traces {
		var found []*target
		if found, complete, err = s.findSpread(ctx, seen, all); err == nil {
			all, err = s.revise(ctx, seen.said.Id, found, nil)
		}
	}
	if err != nil {
		return false, err
	}
	return s.change(ctx, seen, stepResume, func(e *entry) error {
		e.Order.Counts = countsOf(all)
		if e.OnlyReplaced == seen.OnlyReplaced { // or a request has asked for more meanwhile
			e.Step, e.OnlyReplaced = stepWork, false
		}
		const incomplete = "A search for new copies of the leaked values was incomplete."
		if !complete && !slices.Contains(e.Order.Warnings, incomplete) {
			e.Order.Warnings = append(e.Order.Warnings, incomplete)
		}
		return nil
	})
}
