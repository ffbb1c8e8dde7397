package web

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inbox"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// waiting lists what waits for the caller and for others, and says which kinds failed. After a page
// has summarized the findings, it covers only those.
func (r *request) waiting() (items, forOthers view.Items, problems []view.Block, notCovered string) {
	all := inbox.List(func(path string, in fields, out proto.Message) error {
		if findings, ok := out.(*conclavev1.Findings); ok && r.reported != nil {
			findings.Findings = r.reported.Findings
			return nil
		}
		err := r.callInto("read", path, in, out)
		if requests, ok := out.(*conclavev1.ApprovalRequests); ok {
			r.requests = requests.Requests
		}
		return err
	})
	for _, x := range all.Items {
		items = append(items, r.waitingItem(x))
	}
	for _, x := range all.ForOthers {
		forOthers = append(forOthers, r.waitingItem(x))
	}
	for _, err := range all.Failures {
		problems = append(problems, problem(err))
	}
	return items, forOthers, problems, all.NotCovered()
}

func (r *request) waitingItem(x inbox.Item) view.Item {
	var title, href string
	switch x.Kind {
	case inbox.BreakGlass:
		title, href = "Break-glass order", orderLink(x.ID)
	case inbox.Request:
		title, x.Subject, _ = strings.Cut(x.Subject, " ")
		title, href = "Request to "+title, requestLink(x.ID)
		if title == "Request to "+strings.TrimSpace(inbox.RolePrefix) {
			title, x.Subject = capitalize(x.Subject), x.Reason
		} else if m := proposalPath.FindStringSubmatch(x.Subject); m != nil {
			title, x.Subject = "Proposal for "+appTitle(m[1]), x.Reason
		}
	case inbox.Rotation:
		title, href = "Rotation exception", link("rotation/exception", "path", x.ID)
	case inbox.Finding:
		title, href = "Accepting a finding", link("findings/show", "id", x.ID)
	case inbox.Access:
		title, href = "Access exception", link("approvals/exception", "id", x.ID)
	case inbox.Review:
		title, href = "Access review", reviewLink(x.ID)
	case inbox.Evidence:
		title, x.Subject = "Evidence pack", x.Subject+". To sign it off, start with: "+r.command("evidence download %s", x.ID)
	}
	return view.Item{Tone: view.Neutral, Title: view.Cell{view.Text(title).To(href), view.Muted("from " + x.Requester)}, Detail: x.Subject}
}

func approvalsPage(r *request) (*view.Page, error) {
	waiting, forOthers, problems, notCovered := r.waiting()
	card := view.NewCard("Waiting for you", problems...).
		Add(orEmpty(waiting, "Nothing is waiting", r.term("Proposals and requests for a role", "Proposals, requests, exceptions and break-glass orders")+" appear here when you can approve them."))
	cards := []view.Block{card}
	if len(forOthers) > 0 {
		cards = append(cards, view.NewCard("Waiting for others", forOthers))
	}
	request := view.Button("Request a role", requestRolePath).If(slices.ContainsFunc(r.frame.Sections, func(l view.Link) bool { return l.Href == "members" }))
	return &view.Page{Title: "Approvals", Actions: view.Cell{request}, Lead: strings.TrimSpace("Decisions that need a second person. " + r.term("", notCovered)), Blocks: append(cards, r.card("Recently decided", "", r.fillDecided))}, nil
}

// accessExceptionPage needs no check for changes, because only its approval changes an exception.
func accessExceptionPage(r *request) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	path := "sys/access/exceptions/" + id
	switch r.action() {
	case "approve":
		return nil, r.finish(r.write(path+"/approve", nil), r.here(), "Approved the exception.")
	case "remove":
		return nil, r.finish(r.delete(path), "approvals", "Removed the exception.")
	}
	all, err := read[conclavev1.AccessCrossings](r, "sys/access/crossings", fields{"exceptions_only": true})
	i := slices.IndexFunc(all.Exceptions, func(e *conclavev1.AccessException) bool { return e.Id == id })
	if i < 0 {
		return nil, cmp.Or(err, error(fault.New(fault.NotFound, "there is no such exception; it has expired or was removed")))
	}
	e := all.Exceptions[i]
	facts := view.Facts{}.With("Identity", e.Identity).With("Environments", strings.Join(e.Environments, ", ")).With("Reason", e.Reason).
		With("Until", view.Date(e.Expires)).With("Requested by", e.RequestedBy).With("Approvers", strings.Join(e.Approvers, ", ")).
		With("Approved by", cmp.Or(e.ApprovedBy, "Waiting for a second person"))
	return &view.Page{
		Title: "Access exception", Lead: "It accepts that an identity reaches across environments, and changes no permission.",
		Actions: view.Cell{
			view.Post("Remove", r.here(), "remove").Unless(r.denial("delete " + path)),
			view.Post("Approve", r.here(), "approve").Primary().Unless(r.denial("update " + path + "/approve")).If(e.ApprovedBy == ""),
		},
		Blocks: []view.Block{view.NewCard("Exception", facts)},
	}, nil
}
