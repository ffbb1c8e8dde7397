package web

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/turn"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

func (r *request) services(in fields) (*conclavev1.ServiceList, error) {
	return read[conclavev1.ServiceList](r, "sys/variables", in)
}

func serviceTable(list *conclavev1.ServiceList) *view.Table {
	t := view.NewTable("Service", "Environments")
	for _, listed := range list.Services {
		s := service{listed}
		var tags view.Cell
		for _, e := range s.Environments {
			tags = append(tags, environmentTag(e.Name).To(s.link("variable", "env", e.Name)))
		}
		t.Add(view.Path(s.id()).To(s.link("show")), tags)
	}
	return t.Or("No services yet", aboutServices, "")
}

const aboutServices = "A service keeps the variables of a program for each environment. An admin of a team creates it."

// mayCreateService is true without teams, because a policy can allow it too.
func mayCreateService(teams []*conclavev1.Team) bool {
	return len(teams) == 0 || slices.ContainsFunc(teams, func(t *conclavev1.Team) bool {
		return slices.ContainsFunc(t.Environments, (*conclavev1.TeamEnvironment).GetManageable)
	})
}

func (r *request) servicesCard(list *conclavev1.ServiceList, failure error, teams []*conclavev1.Team) view.Block {
	return r.card("Your services", "", func(c *view.Card) error {
		var items view.Items
		for _, listed := range list.Services {
			s := service{listed}
			items = append(items, view.Item{Title: view.Cell{view.Path(s.id()).To(s.link("show")), view.Tag("shared set").If(s.Environments[0].GetShared())}, Aside: s.counts()})
		}
		c.Actions = view.Cell{view.Button("All services", "services").If(list.NextAfter != nil), view.Button("New service", "services/new").If(mayCreateService(teams))}
		if failure == nil {
			c.Add(orEmpty(items, "No services yet", aboutServices))
		}
		return failure
	})
}

// problemStatuses are those of a variable that give its environment a color, the worst first.
var problemStatuses = []string{"leaked", "broken", "rotation-failed", "rotation-postponed"}

// problem returns the state for which an environment needs attention, or "".
func (e environment) problem() (state, detail string) {
	for _, status := range problemStatuses {
		if i := slices.IndexFunc(e.Variables, func(v *conclavev1.VariableInfo) bool { return v.GetStatus() == status }); i >= 0 {
			return status, cmp.Or(e.Variables[i].GetProblem(), e.Variables[i].Name)
		}
	}
	if state := e.Rollout.GetState(); state == turn.Stopped || state == turn.Incomplete {
		return state, e.Rollout.Summary
	}
	return "", ""
}

// counts says how many variables each environment has, and how many of the others' it lacks.
func (s service) counts() (cell view.Cell) {
	all := s.names()
	for _, e := range s.environments() {
		missing := len(slices.DeleteFunc(slices.Clone(all), func(name string) bool { return e.variable(name) != nil }))
		tag := view.Tag(e.Name).To(e.link("variable"))
		switch state, _ := e.problem(); {
		case state != "":
			tag.Text, tag.Class = e.Name+" · "+spaced.Replace(state), badge(state).Class
		case e.isUnused():
			tag.Text, tag.Class = e.Name+" · not used", view.Badge(view.Neutral, "").Class
		case e.Unknown != "" || len(all) == 0:
		case missing > 0:
			tag.Text += " · " + number(missing) + " missing"
		default:
			tag.Text += " · " + number(len(all))
		}
		cell = append(cell, tag)
	}
	return cell
}

func servicesPage(r *request) (*view.Page, error) {
	in, query := r.paging(), strings.TrimSpace(r.query.Get("q"))
	in["variable"] = query
	list, err := r.services(in)
	t, notes := serviceTable(list), view.Notes(nil)
	if query != "" {
		t, notes = matchTable(list)
	}
	card, teams := r.teamsCard()
	page := &view.Page{Title: "Services", Actions: view.Cell{
		view.Button("Other secrets", "secrets").If(r.onlyTeamRoles && !r.isScripted() && r.hasOtherSecrets()),
		view.Button("New service", "services/new").Primary().If(mayCreateService(teams.Teams) || teams.NextAfter != nil),
	}}
	return page.Add(view.Search{Action: "services", Query: query, Label: "Find a variable by name"}, view.Columns{
		Main: []view.Block{view.Results{view.NewCard("", r.paged(t, list.GetNextAfter())), notes}},
		Side: []view.Block{card},
	}), err
}

var partOfName = lazyregexp.New(`^\w+$`)

// findVariables returns the first services with a variable that matches the URL's search.
func (r *request) findVariables() (*conclavev1.ServiceList, error) {
	query := strings.TrimSpace(r.query.Get("q"))
	if !partOfName.MatchString(query) || r.query.Get("after") != "" {
		return new(conclavev1.ServiceList), nil
	}
	return r.services(fields{"variable": query, "limit": pageSize})
}

// matchesCard is nil if no variable matches.
func (r *request) matchesCard() view.Block {
	return r.card("Variables", "", func(c *view.Card) error {
		list, err := r.findVariables()
		if t, _ := matchTable(list); len(t.Rows) > 0 || list.NextAfter != nil {
			t.Rows = t.Rows[:min(len(t.Rows), suggestions)]
			c.Add(t).Actions = view.Cell{view.Button("All matching variables", link("services", "q", r.query.Get("q")))}
		}
		return err
	})
}

func matchTable(list *conclavev1.ServiceList) (t *view.Table, notSearched view.Notes) {
	t = view.NewTable("Variable", "Service", "Set in").Or("No matches", "The search covers the names of your services' variables, and never values.", "")
	for _, listed := range list.Services {
		s := service{listed}
		for _, name := range s.names() {
			var tags view.Cell
			for _, e := range s.environments() {
				tags = append(tags, environmentTag(e.Name).To(e.link("inspect", "key", name)).If(e.variable(name) != nil))
			}
			t.Add(view.Mono(name).To(s.pageOfVariable(name)), view.Path(s.id()).To(s.link("show")), tags)
		}
		notSearched = append(notSearched, s.unknowns()...)
	}
	return t, notSearched
}

func (s service) unknowns() (notes view.Notes) {
	for _, e := range s.environments() {
		if e.Unknown != "" {
			notes = append(notes, "The variables of "+e.title()+" are unknown: "+e.Unknown+".")
		}
	}
	return notes
}

func newServicePage(r *request) (*view.Page, error) {
	team := view.Field{Name: "team", Label: "Team", Required: true, Mono: true, Help: "You need the admin role in the service's environments."}
	teams, err := r.teams(fields{"limit": 2})
	if len(teams.Teams) == 1 {
		team.Value = teams.Teams[0].Name
	}
	form := &view.Form{
		Fields: []view.Field{team, {Name: "name", Label: "Name", Placeholder: "orders", Required: true, Focus: true, Mono: true}},
		More: []view.Field{
			{Name: "environments", Label: "Environments", Mono: true, Help: "Separate them with commas. The default is those of the team, or else dev, staging and prod."},
			{Name: "mount", Label: "KV mount", Mono: true, Help: "The default is that of the team, or else secret."},
		},
		Buttons: []view.Submit{{Text: "Create service"}}, Cancel: "services", Command: r.command("env init {team}/{name}{environments...?--env=}{mount?--mount=}"),
	}
	if r.onlyTeamRoles { // a role covers only the team's mount
		form.More, form.Command = form.More[:1], strings.Replace(form.Command, "{mount?--mount=}", "", 1)
	}
	r.submit(form, func() error {
		id := r.field("team") + "/" + r.field("name")
		if !serviceID.MatchString(id) {
			return fault.New(fault.Invalid, "enter a team and a name, each without a slash")
		}
		in := fields{"environments": strings.Fields(strings.ReplaceAll(r.field("environments"), ",", " ")), "mount": r.field("mount")}
		out, err := call[conclavev1.CreateServiceResponse](r, "write", "sys/services/"+id, in)
		if err == nil && len(out.Created) == 0 {
			return fault.New(fault.AlreadyExists, "%s already exists; choose another name, or add an environment under More options", id)
		}
		return r.finish(err, link("services/show", "service", id), "Created %s with %s.", id, strings.Join(out.Created, ", "))
	})
	return &view.Page{Title: "New service", Crumbs: crumb("Services", "services"), Blocks: []view.Block{view.NewCard("", form)}}, err
}

// towardServices lists the entries of a directory that lead to the person's services.
func (r *request) towardServices(directory string) (*conclavev1.ListResponse, error) {
	list, err := r.services(nil)
	found, out := map[string]bool{}, new(conclavev1.ListResponse)
	for _, s := range list.Services {
		for _, e := range s.Environments {
			if rest, below := strings.CutPrefix(e.Mount+"/"+e.Path, directory+"/"); below && e.Readable && (e.Version > 0 || strings.Contains(rest, "/")) {
				found[strings.SplitAfter(rest, "/")[0]] = true
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(found)) {
		out.Entries = append(out.Entries, &conclavev1.ListResponse_Entry{Name: name})
	}
	return out, err
}
