package web

import (
	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/order"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// waiting lists everything that needs a second person, and says which sources failed.
func (r *request) waiting() (items view.Items, problems []view.Block) {
	for _, source := range []struct {
		permission string
		list       func() (view.Items, error)
	}{
		{mayOrders, r.waitingOrders},
		{"", r.waitingRequests},
		{maySearch, r.waitingExceptions},
		{"read " + reviewsPath, r.waitingReviews},
		{mayFindings, r.waitingAcceptances},
	} {
		if !r.may(source.permission) {
			continue
		}
		found, err := source.list()
		if items = append(items, found...); err != nil {
			problems = append(problems, problem(err))
		}
	}
	return items, problems
}

func waitingItem(kind, href, subject, by string) view.Item {
	return view.Item{Tone: view.Neutral, Title: view.Cell{view.Text(kind).To(href), view.Muted("from " + by)}, Detail: subject}
}

func (r *request) waitingOrders() (items view.Items, err error) {
	out, err := read[conclavev1.Orders](r, ordersPath, nil)
	for _, o := range out.Orders {
		if s := o.Statement; o.State == "pending" {
			items = append(items, waitingItem("Break-glass order", orderLink(s.Id), s.Incident+": "+order.Summary(s), s.Proposer))
		}
	}
	return items, err
}

func (r *request) waitingExceptions() (items view.Items, err error) {
	found, err := r.find("is:exception-requested", "path", pageSize)
	for _, c := range found.Credentials {
		items = append(items, waitingItem("Rotation exception", link("rotation/exception", "path", c.Path), c.Path, c.Exception.GetRequestedBy()))
	}
	if found.Total > pageSize {
		items = append(items, view.Item{Title: view.Cell{view.Text("All " + plural(found.Total, "rotation exception")).To(searchFor("is:exception-requested"))}})
	}
	return items, err
}

func (r *request) waitingAcceptances() (items view.Items, err error) {
	all, err := r.findings()
	for _, f := range all.Findings {
		if a := f.Acceptance; a != nil && a.ApprovedBy == "" && isOpen(f) {
			items = append(items, waitingItem("Accepting a finding", findingLink(f), placeOf(f), a.RequestedBy))
		}
	}
	return items, err
}

func approvalsPage(r *request) (*view.Page, error) {
	waiting, problems := r.waiting()
	card := view.NewCard("Waiting", problems...).
		Add(orEmpty(waiting, "Nothing is waiting", "Requests, exceptions and break-glass orders appear here until a second person decides."))
	return &view.Page{Title: "Approvals", Lead: "Decisions that need a second person.", Blocks: []view.Block{card, r.card("Recently decided", "", r.fillDecided)}}, nil
}
