package web

import (
	"cmp"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// withoutServices selects what the Secrets page lists by default. Services has the variables.
const storedSecrets, withoutServices = "kind:secret", storedSecrets + " except:variables"

func (r *request) find(query, order string, limit int) (*conclavev1.FindResponse, error) {
	return read[conclavev1.FindResponse](r, "sys/search", fields{"query": query, "order": order, "limit": limit})
}

// findPage returns the page of a search that the URL names.
func (r *request) findPage(query, order string) (*conclavev1.FindResponse, error) {
	in := r.paging()
	in["query"], in["order"] = query, order
	return read[conclavev1.FindResponse](r, "sys/search", in)
}

// term returns a search term that matches a value exactly.
func term(key, value string) string {
	if strings.ContainsAny(value, ` ,"`) {
		value = `"` + strings.ReplaceAll(value, `"`, `""`) + `"`
	}
	return key + ":" + value
}

func searchFor(query string) string { return link("secrets", "q", strings.TrimSpace(query)) }

// pageOf returns the URL of a credential.
func pageOf(kind, path string) string {
	switch kind {
	case "secret":
		return link("secrets/show", "path", path)
	case "certificate":
		return link("certificates/show", "path", path)
	}
	return link("mounts/object", "path", path)
}

// nameOf links to a credential. A certificate is better known by its name than by its path.
func nameOf(c *conclavev1.FoundCredential) view.Span {
	if len(c.Names) > 0 && c.Names[0] != "" {
		return view.Path(c.Names[0]).To(pageOf(c.Kind, c.Path))
	}
	return view.Path(c.Path).To(pageOf(c.Kind, c.Path))
}

// statusOf omits the statuses that would fill a list without asking for action.
func statusOf(statuses []string) view.Cell {
	return each(statuses, func(s string) view.Span {
		return badge(s).If(s != "no-policy" && s != "no-owner" && s != "age-unknown")
	})
}

func (r *request) secretsPage(directory string) *view.Page {
	return &view.Page{
		Title: "Secrets",
		Tabs:  r.tabs([]destination{{"Search", "secrets", maySearch}, {"Browse", "secrets/browse", ""}, {"Compare environments", "secrets/compare", maySearch}}),
		Actions: view.Cell{
			view.Button("Import .env", link("secrets/import", "path", directory)),
			view.Button("New secret", link("secrets/new", "path", directory)).Primary(),
		},
	}
}

func searchPage(r *request) (*view.Page, error) {
	if !r.may(maySearch) {
		return browsePage(r)
	}
	query, order := r.query.Get("q"), cmp.Or(r.query.Get("order"), "path")
	page := r.secretsPage("").Add(view.Search{Action: "secrets", Query: query, Label: "Search by path, owner, class or environment"})
	listed := cmp.Or(strings.TrimSpace(query), withoutServices)
	found, err := r.findPage(listed, order)
	if fault.Is(err, fault.Invalid) { // usually a term that is half typed
		return page.Add(view.Results{view.Notice{Tone: view.Neutral, Text: explain(err)}}), nil
	}
	t := view.NewTable("Path", "Environment", "Owner", "Class", "Changed", "Status")
	for _, i := range []int{0, 1, 2, 4} {
		key := strings.ToLower(t.Columns[i].Name)
		t.Columns[i].Sort, t.Columns[i].Sorted = r.here("order", key, "after", ""), key == order
	}
	for _, c := range found.Credentials {
		environment := view.Tag(c.Environment).To(searchFor(query + " " + term("env", c.Environment)))
		t.Add(nameOf(c), environment, c.Owner, view.Muted(cmp.Or(c.Class, c.Kind)), view.Time(c.Changed), statusOf(c.Statuses))
	}
	t.Summary = plural(found.Total, "result")
	t.Or("No secrets yet", "Secrets that you may list or describe appear here.", r.command("kv put secret/app/db user=app password"))
	if listed == withoutServices {
		t.Or("No secrets yet", "The variables of your programs are under Services. Other secrets that you may list or describe appear here.", "")
	}
	if query != "" {
		t.Or("No matching secrets", "Try part of a path, or terms such as owner:payments, env:prod, class:api-key and is:overdue.", "")
	}
	return page.Add(view.Results{r.matchesCard(), statusChips(listed, found), view.NewCard("", r.paged(t, found.GetNextAfter())), view.Notes(found.NotCovered)}), err
}

// statusChips add a status to the query, or remove it.
func statusChips(query string, found *conclavev1.FindResponse) (chips view.Chips) {
	terms := strings.Split(query, " ")
	for _, status := range []string{"compromised", "expired", "failed", "overdue", "expiring", "due", "no-owner", "no-policy", "deleted"} {
		toggled := slices.DeleteFunc(slices.Clone(terms), func(t string) bool { return t == "is:"+status })
		selected := len(toggled) < len(terms)
		if !selected {
			toggled = append(toggled, "is:"+status)
		}
		if n := found.Statuses[status]; n > 0 || selected {
			chips = append(chips, view.Link{Text: labelOf(status) + " · " + number(n), Href: searchFor(strings.Join(toggled, " ")), Current: selected})
		}
	}
	return chips
}

// suggestions is how many secrets, and how many variables, a quick search shows.
const suggestions = 8

// jumpPage has the suggestions of the palette.
func jumpPage(r *request) (*view.Page, error) {
	list, err := r.findVariables()
	if err != nil {
		return nil, err
	}
	var items view.Items
	for _, listed := range list.Services {
		s := service{listed}
		for _, name := range s.names() {
			items = append(items, view.Item{Title: view.Cell{view.Mono(name + " in " + s.id()).To(s.pageOfVariable(name))}})
		}
	}
	items = items[:min(len(items), suggestions)]
	if r.may(maySearch) && !r.onlyTeamRoles {
		found, err := r.find(r.query.Get("q"), "path", suggestions)
		if err != nil {
			return nil, err
		}
		for _, c := range found.Credentials {
			items = append(items, view.Item{Title: view.Cell{nameOf(c)}})
		}
	}
	return &view.Page{Title: "Jump to", Blocks: []view.Block{view.NewCard("", items)}}, nil
}

func browsePage(r *request) (*view.Page, error) {
	directory := strings.Trim(r.query.Get("path"), "/")
	form := &view.Form{
		Filter: true, Buttons: []view.Submit{{Text: "Open", Secondary: true}},
		Fields: []view.Field{{Name: "path", Label: "Directory or secret", Value: directory, Placeholder: "secret/app", Mono: true}},
	}
	if directory == "" {
		listed, err := r.mounts()
		maps.DeleteFunc(listed.Secret, func(_ string, m mountInfo) bool { return m.Type != "kv" })
		t := mountTable("", listed.Secret).Or("No KV mounts", "Your policies reach no mount that stores secrets.", r.command("mount enable secret"))
		return r.secretsPage("").Add(form, view.NewCard("", t)), err
	}
	s, err := r.locate(directory)
	if err != nil {
		return nil, err
	}
	if !s.versioned {
		r.location = r.frame.Base + link("mounts/list", "path", directory)
		return nil, nil
	}
	listed := new(conclavev1.ListResponse)
	denial := r.denial(s.check("list", "metadata"))
	if denial == "" {
		listed, err = r.kv().List(r.ctx, &conclavev1.ListRequest{Mount: s.mount, Prefix: s.name, After: r.query.Get("after"), Limit: pageSize})
	} else {
		listed, err = r.towardServices(directory)
	}
	t := view.NewTable("Name", "Environment", "Owner", "Description").Or("Nothing to list", denial, "")
	for _, e := range listed.GetEntries() {
		name := view.Path(e.Name).To(pageOf("secret", directory+"/"+e.Name))
		if strings.HasSuffix(e.Name, "/") {
			name = view.Mono(e.Name).To(link("secrets/browse", "path", directory+"/"+e.Name))
		}
		t.Add(view.Cell{name, badge("deleted").If(e.Deleted)}, view.Tag(e.Metadata.GetEnvironment()), e.Metadata.GetOwner(), e.Metadata.GetDescription())
	}
	card := view.NewCard(directory+"/", r.paged(t, listed.GetNextAfter()))
	if denial != "" && len(t.Rows) > 0 {
		card.Note = "You cannot list this directory. These entries lead to your services."
	}
	card.Actions = view.Cell{
		view.Button("Open as a secret", s.link("show")).If(len(t.Rows) == 0 && s.name != ""),
		view.Button("Search here", searchFor(term("in", directory))).If(r.may(maySearch)),
		view.Button("Up", link("secrets/browse", "path", path.Dir(directory))).If(s.name != ""),
	}
	return r.secretsPage(directory+"/").Add(form, card), unlessMissing(err)
}
