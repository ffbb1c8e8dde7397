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
		return nil, r.finish(r.write(path+"/resume", nil), r.here(), "Checking the unfinished targets again.")
	}
	o, err := read[conclavev1.Order](r, path, nil)
	if err != nil {
		return nil, err
	}
	s, pending, running := o.Statement, o.State == order.Pending, o.State == order.Running
	leftToPeople := order.Count(o.Counts, order.Manual, order.Failed)
	isOpen := running || o.State == order.Residual || order.DisplayState(o) == order.Incomplete
	approvals := strconv.Itoa(len(o.Approvals))
	if pending && r.isPoll() && r.query.Get("seen") == approvals { // a plan is too expensive to repeat
		r.w.WriteHeader(http.StatusNoContent)
		return nil, nil
	}
	page := &view.Page{Title: s.Incident, Lead: s.Reason, Crumbs: crumb("Break-glass", "breakglass"), Badges: orderBadges(o)}
	if r.query.Del("seen"); pending || isOpen {
		page.Poll = r.here("seen", approvals)
	}
	page.Actions = view.Cell{
		view.Button("Audit log", link("audit", "incident", id, "since", "365d")).If(r.may(mayAudit)),
		view.Post("Withdraw", r.here(), "withdraw").Danger().If(pending && r.may("delete "+path)),
		view.Post("Retry now", r.here(), "resume").If((running || isOpen && leftToPeople > 0) && r.may("update "+path+"/resume")),
		view.Button("Lift", link("breakglass/lift", "id", id)).If(o.InForce && r.may("update "+ordersPath)),
	}
	if isOpen && leftToPeople > 0 {
		page.Add(view.Notice{Tone: view.Warn, Text: "Left to you: " + plural(leftToPeople, "target") + ". " +
			"Revoke each leaked value where it is accepted, and save a new one. The order notices that within seconds. After any other fix, press Retry now."})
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
	if o.State == order.Residual {
		accept := view.Button("Accept the risk", link("breakglass/accept", "id", s.Id)).Unless(r.denial("update " + ordersPath + "/" + s.Id + "/accept"))
		card.Add(view.Notice{
			Tone: view.Warn, Text: "The residual targets may still work. Revoke the credentials among them that you do not recognize.", Actions: view.Cell{accept.If(r.sign != nil)},
		})
		if r.sign == nil {
			card.Add(view.Code{Label: "Approvers accept the remaining risk with their certificate", Text: r.command("breakglass accept %s --reason REASON", s.Id)})
		}
	}
	return card
}

// reasonPage asks for the reason of a step that follows an order.
func (r *request) reasonPage(title, lead, command string, act func(*conclavev1.OrderStatement) error) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	o, err := read[conclavev1.Order](r, ordersPath+"/"+id, nil)
	if err != nil {
		return nil, err
	}
	form := r.submit(&view.Form{
		Fields: []view.Field{{Name: "reason", Label: "Reason", Required: true}}, Buttons: []view.Submit{{Text: title, Danger: true}},
		Cancel: orderLink(id), Command: r.command("breakglass "+command+" %s --reason {reason}", id),
	}, func() error { return act(o.Statement) })
	page := &view.Page{Title: title, Lead: lead, Crumbs: crumb(o.Statement.Incident, orderLink(id))}
	return page.Add(view.NewCard("", view.Facts{}.With("Effect", order.Summary(o.Statement)).With("Targets", countsOf(o.Counts)), form)), nil
}

func liftOrderPage(r *request) (*view.Page, error) {
	const lead = "Lifting needs as many approvals as the order did. Revocations and rotations stay."
	return r.reasonPage("Propose to lift the order", lead, "undo", func(s *conclavev1.OrderStatement) error {
		return r.proposeOrder(fields{"actions": []string{order.Undo}, "undoes": s.Id, "drill": s.Drill}, s.Incident)
	})
}

func acceptResidualPage(r *request) (*view.Page, error) {
	const lead = "This accepts that every residual target of the order may still work. The timeline records who did, and why."
	return r.reasonPage("Accept the risk", lead, "accept", func(s *conclavev1.OrderStatement) error {
		return r.finish(r.write(ordersPath+"/"+s.Id+"/accept", fields{"reason": r.field("reason")}), orderLink(s.Id), "Accepted the residual targets.")
	})
}

// targetsCard shows the plan of an order that is not approved yet.
func (r *request) targetsCard(o *conclavev1.Order) view.Block {
	s := o.Statement
	if o.State == "pending" && len(s.Selector) > 0 {
		return r.card("Targets", "read sys/breakglass/plan", func(c *view.Card) error {
			plan, err := read[conclavev1.Plan](r, "sys/breakglass/plan", fields{"selector": s.Selector, "actions": s.Actions})
			if err == nil {
				*c = *r.planCard(plan)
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
		c.Add(r.paged(r.targetTable(out.Targets), out.GetNextAfter()), exclusionsOf(o.Exclusions))
		return err
	})
}
