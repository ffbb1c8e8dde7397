package web

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/inbox"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const requestRolePath = "approvals/role"

// requestRoleButton leads to the form for a service's environment, unless the person is in no such
// team.
func (r *request) requestRoleButton(e environment) view.Span {
	href := link(requestRolePath, "team", e.service.Owner, "env", e.Name, "service", e.service.Name)
	if e.GetShared() {
		href = link(requestRolePath, "team", e.service.Owner, "env", e.Name)
	}
	return view.Button("Request access", href).About("to " + e.Name).If(!e.Readable && r.readDenial(e) != "" && r.may("read "+teamsPath+"/"+e.service.Owner))
}

func requestRolePage(r *request) (*view.Page, error) {
	page := &view.Page{Title: "Request a temporary role", Crumbs: crumb("Approvals", "approvals")}
	if !r.query.Has("team") {
		all, err := r.teams(fields{"limit": pageSize})
		if len(all.Teams) != 1 {
			var items view.Items
			for _, t := range all.Teams {
				items = append(items, view.Item{Title: view.Cell{view.Text(t.Name).To(r.here("team", t.Name))}})
			}
			return page.Add(view.NewCard("Select a team", orEmpty(items, "No teams", "Only a member of a team can request a role."))), err
		}
		r.query.Set("team", all.Teams[0].Name)
	}
	t, _, err := r.team()
	if err != nil {
		return nil, err
	}
	var environments []string
	for _, e := range t.Environments {
		environments = append(environments, e.Name)
	}
	preferred := environments[max(slices.IndexFunc(environments, isProduction), 0)]
	form := &view.Form{
		Fields: []view.Field{
			{Control: view.Select, Name: "env", Label: "Environment", Value: cmp.Or(r.query.Get("env"), preferred), Options: environments},
			{Control: view.Select, Name: "role", Label: "Role", Options: roleNames[:2], Help: "A viewer reads values, and a developer also changes them."},
			{Name: "service", Label: "Only this service", Value: r.query.Get("service"), Placeholder: "All services", Mono: true},
			{Control: view.Select, Name: "ttl", Label: "Duration", Value: "2h", Options: []string{"30m", "1h", "2h", "4h", "8h", "24h"}, Help: "It starts with the approval."},
			{Name: "reason", Label: "Reason", Placeholder: "Such as an incident or a ticket", Required: true, Focus: true},
		},
		Buttons: []view.Submit{{Text: "Ask the admins"}}, Cancel: ".",
		Command: r.command("team request %s --env {env} --role {role}{service?--service=} --ttl {ttl} --reason {reason}", t.Name),
	}
	r.submit(form, func() error {
		ttl, _ := span.Parse(r.field("ttl")) // the server rejects zero
		out, err := call[conclavev1.ApprovalRequest](r, "write", teamsPath+"/"+t.Name+"/requests", fields{
			"environment": r.field("env"), "role": r.field("role"), "service": r.field("service"), "ttl_seconds": int64(ttl.Seconds()), "reason": r.field("reason"),
		})
		return r.finish(err, requestLink(out.Id), "Asked the admins of %s (%s). You can send them the address of this page.", t.Name, r.field("env"))
	})
	page.Lead = "An admin of " + t.Name + " decides. The role ends by itself."
	return page.Add(view.NewCard("", form)), nil
}

func (r *request) roleRequestPage(a *conclavev1.ApprovalRequest) (*view.Page, error) {
	role, name := a.Role, a.Requester.GetName()
	facts := view.Facts{}.With("Role", view.Cell{view.Tag(role.Role), view.Text("in " + role.Team), environmentTag(role.Environment)}).
		With("Services", cmp.Or(role.Service, "All")).With("Duration", duration(role.TtlSeconds)+" from the approval").With("Reason", a.Reason).
		With("Requested by", view.Cell{view.Text(name + ","), view.Time(a.Created)})
	page := &view.Page{Title: "Temporary role for " + name, Crumbs: crumb("Approvals", "approvals"), Badges: view.Cell{stateOfRequest(a)}, Production: isProduction(role.Environment)}
	card := view.NewCard("", withDecisions(facts, a))
	switch {
	case a.State == "used" && a.Own && role.Service != "":
		page.Actions = view.Cell{view.Button("Open the service", link("services/show", "service", role.Team+"/"+role.Service)).Primary()}
	case a.State == "used" && !a.Own:
		page.Actions = view.Cell{r.endRoleButton(a)}
	case a.State != "pending":
	case a.Own:
		page.Lead, page.Poll = "Waiting for an admin of "+role.Environment+". The request expires "+view.Time(a.Expires).Text+".", r.here()
		page.Actions = view.Cell{view.Post("Withdraw", r.here(), "cancel").Danger()}
	default:
		// In a line of text, Enter would approve.
		form := &view.Form{Fields: []view.Field{{Control: view.Area, Name: "comment", Label: "Comment"}}, Command: r.command("approval approve %s", a.Id), Buttons: []view.Submit{
			{Text: "Approve", Do: "apply", Denial: capitalize(a.CannotApprove)}, {Text: "Deny", Do: "deny", Secondary: true, Danger: true},
		}}
		card.Add(view.Notes{"The role ends by itself, but values that were read stay known."}, r.submit(form, func() error {
			err := r.write(a.Path+"/apply", fields{"comment": r.field("comment")})
			return r.finish(err, r.here(), "%s is now %s.", name, inbox.DescribeRole(role))
		}))
	}
	return page.Add(card), nil
}

// endRoleButton leads to the removal of only the role of a request, while the member has it.
func (r *request) endRoleButton(a *conclavev1.ApprovalRequest) view.Span {
	role := a.Role
	t, err := read[conclavev1.Team](r, teamsPath+"/"+role.Team, nil)
	if err != nil {
		return view.Span{}
	}
	for _, m := range t.Members {
		isLive := m.Expires != nil && !m.Expired
		isSame := m.Environment == role.Environment && m.Service == role.Service && strings.HasSuffix(":"+m.Name, ":"+a.Requester.GetName())
		if isLive && isSame {
			return view.Button("End the role now", link("services/team/remove", "team", t.Name, "member", m.Name, "env", m.Environment, "only", cmp.Or(m.Service, "*"))).Danger()
		}
	}
	return view.Span{}
}
