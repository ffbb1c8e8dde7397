package web

import (
	"fmt"
	"net/http"
	"strconv"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/confirmation"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func orderPage(r *request) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	path := ordersPath + "/" + id
	switch action := r.action(); {
	case action == "approve" && r.sign != nil:
		if err := r.sign(r.ctx, id); err != nil {
			return nil, fault.New(fault.Precondition, "%s", err)
		}
		return nil, r.finish(nil, r.here(), "Signed the order.")
	case action == "withdraw":
		return nil, r.finish(r.delete(path), r.here(), "Withdrew the order.")
	case action == "resume":
		return nil, r.finish(r.write(path+"/resume", nil), r.here(), "Retrying the unfinished targets.")
	}
	o, err := read[conclavev1.Order](r, path, nil)
	if err != nil {
		return nil, err
	}
	s, pending, running := o.Statement, o.State == "pending", o.State == "running"
	approvals := strconv.Itoa(len(o.Approvals))
	if pending && r.isPoll() && r.query.Get("seen") == approvals { // a plan is too expensive to repeat
		r.w.WriteHeader(http.StatusNoContent)
		return nil, nil
	}
	page := &view.Page{Title: s.Incident, Lead: s.Reason, Crumbs: crumb("Break-glass", "breakglass"), Badges: orderBadges(o)}
	if r.query.Del("seen"); pending || running {
		page.Poll = r.here("seen", approvals)
	}
	page.Actions = view.Cell{
		view.Button("Audit log", link("audit", "incident", id, "since", "365d")).If(r.may(mayAudit)),
		view.Post("Withdraw", r.here(), "withdraw").Danger().If(pending && r.may("delete "+path)),
		view.Post("Retry now", r.here(), "resume").If(running && r.may("update "+path+"/resume")),
	}
	var timeline view.Items
	for _, e := range o.Timeline {
		timeline = append(timeline, view.Item{Title: view.CellOf(labelOf(e.Event)), Detail: e.Detail, Aside: view.Cell{view.Time(e.Time)}})
	}
	if order.NeedsConfirmation(o) {
		page.Add(warnings(confirmation.Warnings(o.Confirmation))...)
	}
	return page.Add(warnings(o.Warnings)...).Add(view.Columns{
		Main: []view.Block{r.statementCard(o), r.targetsCard(o)}, Side: []view.Block{view.NewCard("Timeline", timeline)},
	}), nil
}

func (r *request) statementCard(o *conclavev1.Order) *view.Card {
	s := o.Statement
	approvals := view.CellOf(fmt.Sprintf("%d of %d", len(o.Approvals), o.Required))
	for _, a := range o.Approvals {
		approvals = append(approvals, view.Badge(view.Good, a.Name))
	}
	card := view.NewCard("Order", view.Facts{}.With("Effect", order.Summary(s)).With("Proposed by", s.Proposer).With("Approvals", approvals).
		With("Approve before", view.Date(s.Expires).If(o.State == "pending")).With("Old values valid until", view.Date(o.ResidualUntil)))
	switch {
	case order.AwaitsApproval(o) && r.sign != nil:
		approve := view.Post("Approve", r.here(), "approve").Primary().Unless(r.denial("update " + ordersPath + "/" + s.Id + "/approve"))
		card.Add(view.Notice{Tone: view.Neutral, Text: "After you press Approve, confirm in the terminal that runs conclave ui.", Actions: view.Cell{approve}})
	case order.AwaitsApproval(o):
		card.Add(view.Code{Label: "Approvers sign with their certificate", Text: r.command("approval approve --kind breakglass %s", s.Id)})
	}
	switch {
	case o.State == "residual":
		card.Add(view.Notice{Tone: view.Warn, Text: "The residual targets may still work. Revoke the credentials among them that you do not recognize."})
		card.Add(view.Code{Label: "Accept the remaining risk", Text: r.command("breakglass accept %s --reason REASON", s.Id)})
	case o.InForce:
		card.Add(view.Code{Label: "Lift the order", Text: r.command("breakglass undo %s --reason REASON", s.Id)})
	}
	return card
}

// targetsCard shows the plan of an order that is not approved yet.
func (r *request) targetsCard(o *conclavev1.Order) view.Block {
	s := o.Statement
	if o.State == "pending" && len(s.Selector) > 0 {
		return r.card("Targets", "read sys/breakglass/plan", func(c *view.Card) error {
			plan, err := read[conclavev1.Plan](r, "sys/breakglass/plan", fields{"selector": s.Selector, "actions": s.Actions})
			if err == nil {
				*c = *planCard(plan)
			}
			return err
		})
	}
	path := ordersPath + "/" + s.Id + "/targets"
	return r.card("Targets", "read "+path, func(c *view.Card) error {
		out, err := read[conclavev1.OrderTargets](r, path, r.paging())
		if done, all := order.Count(o.Counts, "done", "skipped", "accepted"), order.Count(o.Counts); all > 0 {
			c.Add(view.Progress{Label: number(done) + " of " + plural(all, "target") + " finished", Done: done, All: all}, view.Paragraph(countsOf(o.Counts)))
		}
		c.Add(r.paged(targetTable(out.Targets), out.GetNextAfter()), exclusionsOf(o.Exclusions))
		return err
	})
}
