package web

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

const teamsPath, groupOption = "sys/teams", "A group from SSO or LDAP"

func (r *request) teams(in fields) (*conclavev1.ListTeamsResponse, error) {
	out, err := read[conclavev1.ListTeamsResponse](r, teamsPath, in)
	return out, unlessMissing(err)
}

func teamLink(name string) string { return link("services/team", "team", name) }

// teamsCard also returns the teams that it shows.
func (r *request) teamsCard() (view.Block, *conclavev1.ListTeamsResponse) {
	out, err := r.teams(fields{"after": r.query.Get("team"), "limit": pageSize})
	return r.card("Teams", "", func(c *view.Card) error {
		var items view.Items
		for _, t := range out.Teams {
			var roles []string
			for _, e := range t.Environments {
				if e.Role != "" {
					roles = append(roles, e.Role+" in "+e.Name)
				}
			}
			items = append(items, view.Item{
				Title: view.Cell{view.Text(t.Name)}, Detail: capitalize(strings.Join(roles, ", ")), Aside: view.Cell{view.Button("Members", teamLink(t.Name)).About("of " + t.Name)},
			})
		}
		c.Add(orEmpty(items, "No teams", "An operator creates teams."))
		c.Actions = view.Cell{view.Button("More teams", r.here("team", out.GetNextAfter())).If(out.GetNextAfter() != "")}
		return err
	}), out
}

// team returns the team that the URL names, and the environments whose members the person manages.
func (r *request) team() (t *conclavev1.Team, managed []string, err error) {
	name, err := r.segment("team")
	if err != nil {
		return nil, nil, err
	}
	t, err = read[conclavev1.Team](r, teamsPath+"/"+name, nil)
	for _, e := range t.Environments {
		if e.Manageable {
			managed = append(managed, e.Name)
		}
	}
	return t, managed, err
}

// changeMember requires a selection, because a removal without one applies to all environments.
func (r *request) changeMember(t *conclavev1.Team, action string, in fields) (*conclavev1.MemberReport, error) {
	if in["environments"] = r.in.PostForm["environments"]; r.field("environments") == "" {
		return nil, fault.New(fault.Invalid, "select at least one environment")
	}
	return call[conclavev1.MemberReport](r, "write", teamsPath+"/"+t.Name+"/"+action, in)
}

func teamPage(r *request) (*view.Page, error) {
	t, managed, err := r.team()
	if err != nil {
		return nil, err
	}
	var forms view.Columns
	if environments := r.environmentsCard(t); environments != nil {
		forms.Side = []view.Block{environments}
	}
	if len(managed) > 0 || r.posted() {
		forms.Main = []view.Block{view.NewCard("Add a member or change a role", r.roleForm(t, managed))}
	}
	page := &view.Page{Title: "Members of " + t.Name, Lead: "Members see the names of their services' variables in every environment."}
	page.Actions = view.Cell{
		view.Button("Activity", link("services/team/activity", "team", t.Name)),
		view.Button("Request a role", link(requestRolePath, "team", t.Name)).If(len(managed) < len(t.Environments)),
	}
	if len(managed) > 0 {
		var denial string
		if !r.may(mayInvite) {
			denial = "Operators invite new people. Ask one, or add a person who has a login."
		}
		page.Actions = append(page.Actions, view.Button("Invite", link("services/team/invite", "team", t.Name)).Primary().Unless(denial))
	}
	return page.Add(view.NewCard("", r.memberTable(t, managed)), forms), nil
}

// membersPage opens the person's team, or lists their teams.
func membersPage(r *request) (*view.Page, error) {
	out, err := r.teams(fields{"limit": 2})
	if len(out.Teams) == 1 {
		r.query.Set("team", out.Teams[0].Name)
		return teamPage(r)
	}
	card, _ := r.teamsCard()
	return &view.Page{Title: "Members", Blocks: []view.Block{card}}, err
}

// memberName omits the auth method of METHOD:NAME, unless another member has that name.
func memberName(t *conclavev1.Team, full string) string {
	_, name, _ := strings.Cut(full, ":")
	if name == "" || slices.ContainsFunc(t.Members, func(m *conclavev1.TeamMember) bool { return m.Name != full && strings.HasSuffix(":"+m.Name, ":"+name) }) {
		return full
	}
	return name
}

func roleCell(m *conclavev1.TeamMember) view.Cell {
	return view.Cell{
		view.Tag(m.Role), view.Detail("only " + m.Service).If(m.Service != ""),
		badge("expired").If(m.Expired), view.Detail("expires " + view.Time(m.Expires).Text).If(m.Expires != nil && !m.Expired),
	}
}

// askWhichPerson turns a field into a list of namesakes, and fails, if its name is ambiguous.
func (r *request) askWhichPerson(f *view.Field) error {
	found, err := read[conclavev1.Namesakes](r, "sys/namesakes", fields{"name": r.field(f.Name)})
	if err != nil || len(found.Namesakes) == 0 { // the server still rejects an ambiguous name
		return nil
	}
	f.Control = view.Select
	for _, n := range found.Namesakes {
		f.Options = append(f.Options, n.Name)
	}
	return fault.New(fault.Invalid, "several people have this name; select one")
}

func (r *request) memberTable(t *conclavev1.Team, managed []string) *view.Table {
	columns, members := []string{"Member"}, map[string][]*conclavev1.TeamMember{}
	for _, e := range t.Environments {
		columns = append(columns, e.Name)
	}
	for _, m := range t.Members {
		key := fmt.Sprint(m.Group, m.Name)
		members[key] = append(members[key], m)
	}
	listed, _ := r.mounts() // otherwise no reset is offered
	var resets []string
	for _, m := range t.Members {
		if method, _, _ := strings.Cut(m.Name, ":"); !m.Group && len(managed) > 0 && listed.Auth[method+"/"].Type == "userpass" {
			resets = append(resets, mayReset(m.Name))
		}
	}
	r.prefetch(resets...)
	table := view.NewTable(append(columns, "")...).Or("No members", "", "")
	for _, key := range slices.Sorted(maps.Keys(members)) {
		m, roles, removable := members[key][0], map[string]view.Cell{}, false
		for _, x := range members[key] {
			roles[x.Environment], removable = append(roles[x.Environment], roleCell(x)...), removable || slices.Contains(managed, x.Environment)
		}
		name := memberName(t, m.Name)
		row := []any{view.Cell{view.Text(name), badge("group").If(m.Group), badge("disabled").If(m.Disabled), view.Detail("Has not logged in yet").If(m.Pending)}}
		for _, e := range t.Environments {
			row = append(row, roles[e.Name])
		}
		button := func(text, page string) view.Span {
			return view.Button(text, link(page, "team", t.Name, "member", m.Name, "group", fmt.Sprint(m.Group))).About(name).If(removable)
		}
		reset := button("Reset", "services/team/reset").If(slices.Contains(resets, mayReset(m.Name)) && r.may(mayReset(m.Name)))
		table.Add(append(row, view.Cell{button("Change", "services/team"), reset, button("Remove", "services/team/remove").Danger()})...)
	}
	return table
}

func removeMemberPage(r *request) (*view.Page, error) {
	t, managed, err := r.team()
	if err != nil {
		return nil, err
	}
	name, group, command := r.query.Get("member"), r.query.Get("group") == "true", "team remove %s %s --env {environments}{service?--service=}"
	if group {
		command += " --group"
	}
	form := &view.Form{
		Fields:  []view.Field{{Control: view.Checks, Name: "environments", Label: "Environments", Options: managed, Checked: managed}},
		Buttons: []view.Submit{{Text: "Remove member", Danger: true}}, Cancel: teamLink(t.Name), Command: r.command(command, t.Name, name),
	}
	if r.query.Has("env") {
		form.Fields[0].Checked = r.query["env"]
	}
	only := view.Field{Control: view.Select, Name: "service", Value: r.query.Get("only"), Label: "Roles to remove", Placeholder: "All", Options: []string{""}, Help: "Or only the role for one service. * is the temporary role for all services."}
	for _, m := range t.Members {
		if service := cmp.Or(m.Service, "*"); m.Name == name && (m.Service != "" || m.Expires != nil) && !slices.Contains(only.Options, service) {
			only.Options = append(only.Options, service)
		}
	}
	if len(only.Options) > 1 {
		form.Fields = append(form.Fields, only)
	}
	page := &view.Page{
		Title: "Remove " + memberName(t, name), Lead: "The removal takes effect immediately. A report then lists what to replace.",
		Crumbs: crumb("Members of "+t.Name, teamLink(t.Name)), Blocks: []view.Block{view.NewCard("", form)},
		Actions: view.Cell{view.Button("What they know now", memberReportLink(t.Name, name, group))},
	}
	r.submit(form, func() error {
		in := fields{"member": name, "group": group}
		if r.field("service") != "" {
			in["service"] = r.field("service")
		}
		out, err := r.changeMember(t, "remove", in)
		if err != nil {
			return err
		}
		return r.showRemoval(page, t, out, group)
	})
	return page, nil
}
