package web

import (
	"encoding/json"
	"fmt"
	"net/http"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const (
	approvalsPath  = "sys/approvals"
	approvalReason = "approval_reason"
)

func requestLink(id string) string { return link("approvals/request", "id", id) }

// offerApproval lets a form that was rejected for lack of an approval request one.
func (r *request) offerApproval(f *view.Form, err error) (offered bool) {
	e := fault.From(err)
	if e.Code == fault.ApprovalPending {
		return r.finish(nil, requestLink(e.Details["request_id"]), "Requested approval. You can run the request here after it is approved.") == nil
	}
	if e.Code != fault.ApprovalRequired {
		return false
	}
	help := fmt.Sprintf("%s %s requires approval by %s.", capitalize(e.Details["verb"]), e.Details["path"], e.Details["approvers"])
	reason := view.Field{Name: approvalReason, Label: "Reason for the approvers", Help: help, Required: true, Focus: true}
	if f.Error = ""; f.Review != nil {
		f.Review.Fields, f.Review.Button = append(f.Review.Fields, reason), "Request approval"
	} else {
		f.Fields, f.Buttons = append(f.Fields, reason), []view.Submit{{Text: "Request approval", Do: r.action()}}
	}
	return true
}

// approvalRequiredPage is offerApproval for an action that is only a button.
func approvalRequiredPage(r *request, cause error) (*view.Page, error) {
	form := &view.Form{Action: r.here(), Cancel: r.here()}
	if !r.offerApproval(form, cause) || r.action() == "copy" {
		return nil, cause
	}
	r.status = http.StatusForbidden
	return &view.Page{Title: "Approval required", Blocks: []view.Block{view.NewCard("", form)}}, nil
}

func (r *request) fillDecided(c *view.Card) error {
	out, err := read[conclavev1.ApprovalRequests](r, approvalsPath, nil)
	t := view.NewTable("Request", "Requested by", "Created", "Status")
	for _, a := range out.Requests {
		if a.State != "pending" && len(t.Rows) < pageSize {
			t.Add(titleOfRequest(a), a.Requester.GetName(), view.Time(a.Created), stateOfRequest(a))
		}
	}
	if len(t.Rows) > 0 {
		c.Add(t)
	}
	return err
}

func requestPage(r *request) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	path, page := approvalsPath+"/"+id, &view.Page{Crumbs: crumb("Approvals", "approvals")}
	a, err := read[conclavev1.ApprovalRequest](r, path, nil)
	if fault.Is(err, fault.NotFound) {
		r.status, page.Title = http.StatusNotFound, "This request is no longer open"
		text := view.Text("Its author has withdrawn it, or it has expired. If the link is new, only the author and the reviewers can open it.")
		return page.Add(view.NewCard("", view.Paragraph{text}, view.Paragraph{view.Button("See what is waiting", "approvals")})), nil
	}
	if err != nil {
		return nil, err
	}
	switch r.action() {
	case "approve", "deny":
		return nil, r.finish(r.write(path+"/"+r.action(), fields{"comment": r.field("comment")}), r.here(), "Recorded your decision.")
	case "cancel":
		return nil, r.finish(r.delete(path), "approvals", "Canceled the request.")
	case "run":
		out, err := r.send("write", path+"/run", nil)
		if err != nil {
			return nil, err
		}
		a.State, r.frame.Flash = "used", "The request has run. Its response cannot be shown again."
		page.Add(responseCard(responseOf(a, out.Output), out.Lease, true))
	}
	if a.Proposal != nil {
		return r.proposalPage(a)
	}
	if a.Role != nil {
		return r.roleRequestPage(a)
	}
	page.Title, page.Badges = "Request to "+a.Operation, view.Cell{badge(a.State)}
	card := view.NewCard("", requestFacts(a))
	if r.action() == "input" {
		card.Add(view.Code{Label: "Input", Text: a.Input, Secret: true})
	} else if a.Input != "" && a.Input != "{}" {
		card.Add(view.Paragraph{view.Post("Reveal the input", r.here(), "input")})
	}
	switch {
	case a.State != "pending" && a.State != "approved":
	case a.Own:
		page.Actions = view.Cell{view.Post("Cancel request", r.here(), "cancel"), view.Post("Run once", r.here(), "run").Primary().If(a.State == "approved")}
		if a.State == "pending" && !r.posted() {
			page.Poll = r.here()
		}
	default:
		card.Add(&view.Form{Fields: []view.Field{{Name: "comment", Label: "Comment", Control: view.Area}}, Command: r.command("approval approve %s", id), Buttons: []view.Submit{
			{Text: "Approve", Do: "approve", Denial: capitalize(a.CannotApprove)}, {Text: "Deny", Do: "deny", Secondary: true, Danger: true},
		}})
	}
	return page.Add(card), nil
}

// responseOf returns the fields of a secret, or else those of the response.
func responseOf(a *conclavev1.ApprovalRequest, output []byte) changes {
	var object, data changes
	if _ = json.Unmarshal(output, &object); a.Version > 0 && json.Unmarshal(object["data"], &data) == nil {
		return data
	}
	return object
}

func requestFacts(a *conclavev1.ApprovalRequest) view.Facts {
	facts := view.Facts{}.With("Path", view.Path(a.Path)).With("Version", view.Text(number(a.Version)).If(a.Version > 0)).
		With("Requested by", view.Cell{view.Text(a.Requester.GetName() + ","), view.Time(a.Created)}).With("Reason", a.Reason).With("Expires", view.Date(a.Expires))
	for _, f := range a.Factors {
		needed := view.CellOf(fmt.Sprintf("%d of %d from", f.Given, f.Approvals))
		for _, approver := range f.Approvers {
			needed = append(needed, view.Tag(approver.Name))
		}
		facts = facts.With("Approvals", needed)
	}
	return withDecisions(facts, a)
}

func withDecisions(facts view.Facts, a *conclavev1.ApprovalRequest) view.Facts {
	for _, d := range a.Decisions {
		facts = facts.With(d.Name, view.Cell{badge("approved").If(!d.Denied), badge("denied").If(d.Denied), view.Time(d.Time), view.Detail(d.Comment)})
	}
	return facts
}
