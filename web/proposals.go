package web

import (
	"cmp"
	"path"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/inbox"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

var proposalPath = lazyregexp.New(`^sys/variables/([^/]+/[^/]+/[^/]+)/proposals/[^/]+$`)

// appTitle turns OWNER/NAME/ENVIRONMENT into "OWNER/NAME (ENVIRONMENT)".
func appTitle(app string) string { return path.Dir(app) + " (" + path.Base(app) + ")" }

// stateOfRequest says what "used" means for a proposal and for a role.
func stateOfRequest(a *conclavev1.ApprovalRequest) view.Span {
	switch {
	case a.State == "used" && a.Proposal != nil:
		return badge("applied")
	case a.State == "used" && a.Role != nil:
		return badge("approved")
	}
	return badge(a.State)
}

func titleOfRequest(a *conclavev1.ApprovalRequest) view.Cell {
	switch {
	case a.Proposal != nil:
		return view.Cell{view.Text("Proposal for " + appTitle(*a.Proposal)).To(requestLink(a.Id))}
	case a.Role != nil:
		return view.Cell{view.Text(capitalize(inbox.DescribeRole(a.Role))).To(requestLink(a.Id))}
	}
	return view.Cell{view.Muted(a.Operation), view.Path(a.Path).To(requestLink(a.Id))}
}

// proposalPage shows the difference only for a POST, because that reads values.
func (r *request) proposalPage(a *conclavev1.ApprovalRequest) (*view.Page, error) {
	app := a.GetProposal()
	facts := view.Facts{}.With("Reason", a.Reason).With("Proposed by", view.Cell{view.Text(a.Requester.GetName() + ","), view.Time(a.Created)})
	page := &view.Page{
		Title: "Proposal for " + appTitle(app), Crumbs: crumb("Approvals", "approvals"), Badges: view.Cell{stateOfRequest(a)}, Production: isProduction(path.Base(app)),
		Actions: view.Cell{view.Button("Open the service", link("services/show", "service", path.Dir(app)))},
	}
	if a.State != "pending" {
		page.Actions = append(page.Actions, view.Button("History", link("services/history", "service", path.Dir(app), "env", path.Base(app))).If(a.State == "used"))
		return page.Add(view.NewCard("", withDecisions(facts, a))), nil
	}
	card := view.NewCard("Changes")
	page.Add(view.NewCard("", facts.With("Reviewers", "The developers and admins of "+path.Base(app)).With("Expires", view.Date(a.Expires))), card)
	if a.Own {
		page.Actions = append(page.Actions, view.Post("Withdraw", r.here(), "cancel").Danger())
	}
	if !r.posted() {
		card.Add(view.Paragraph{view.Post("Show changes", r.here(), "changes").Automatic()})
		return page, nil
	}
	p, err := read[conclavev1.VariableProposal](r, a.Path, fields{"reveal": r.query["key"]})
	form := &view.Form{Action: requestLink(a.Id), Command: r.command("approval approve %s", a.Id), Buttons: []view.Submit{
		{Text: "Apply", Do: "apply", Denial: capitalize(p.Request.GetCannotApprove())}, {Text: "Deny", Do: "deny", Secondary: true, Danger: true},
	}}
	var unconfirmed error
	if err != nil { // the proposal can still be denied
		form.Buttons[0].Denial = explain(err)
	} else if c := p.Changes; c != nil {
		card.Note = originOf(c)
		form.Blocks = changeView(c, func(x *conclavev1.ChangeEntry, row *view.Change) {
			if x.After != nil && x.Name == r.query.Get("key") {
				row.After = view.Revealed(row.After.Text)
				r.revealing()
			} else if x.After == nil && x.Action != "remove" && c.RestoredVersion == nil && !a.Own {
				row.Aside = append(row.Aside, view.Post("Reveal", r.here("key", x.Name), "reveal").About(x.Name).WithinForm())
			}
		})
		form.Fields, unconfirmed = r.consents(appTitle(app), c)
	}
	if a.Own {
		if p.Obstacle != nil {
			page.Badges = view.Cell{badge("stale")}
			card.Add(view.Notice{Tone: view.Warn, Text: capitalize(*p.Obstacle) + "."})
		}
		card.Add(form.Blocks...)
		return page, err
	}
	form.Fields = append(form.Fields, view.Field{Control: view.Area, Name: "comment", Label: "Comment", Value: r.text("comment")})
	if r.action() == "apply" {
		r.submit(form, func() error {
			seen, err := parseVersion(r.field("version"))
			if err := cmp.Or(err, unconfirmed); err != nil {
				return err
			}
			out, err := call[conclavev1.VariableChanges](r, "write", a.Path+"/apply", fields{"base_version": seen, "grant": r.field("grant") != "", "comment": r.field("comment")})
			r.warn(out.Notes)
			return r.finish(err, form.Action, "Applied the proposal: %s.", r.summaryOf(out))
		})
	}
	form.Fields = append(form.Fields, versionField(p.Changes.GetVersion()))
	card.Add(warnings(lines(form.Buttons[0].Denial))...).Add(form)
	return page, nil
}
