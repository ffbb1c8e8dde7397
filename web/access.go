package web

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/accessreport"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

var accessTabs = []destination{
	{"Your access", "access", ""},
	{"Policies", "access/policies", "list sys/policies/acl"},
	{"Entities", "access/entities", "list identity/entity/id"},
	{"Groups", "access/groups", "list identity/group/id"},
	{"Auth methods", "access/methods", "read sys/auth"},
	{"Tokens", "access/tokens", "list auth/token/accessors"},
	{"Reviews", "access/reviews", "read " + reviewsPath},
}

func (r *request) accessPage(actions view.Cell, blocks ...view.Block) *view.Page {
	return &view.Page{Title: "Access", Tabs: r.tabs(accessTabs), Actions: actions, Blocks: blocks}
}

func ownAccessPage(r *request) (*view.Page, error) {
	why := r.card("Check a permission", "read sys/policies/why-self", func(c *view.Card) error {
		in := &conclavev1.WhyRequest{Capability: r.query.Get("capability"), Path: r.query.Get("path")}
		c.Add(&view.Form{Filter: true, Buttons: []view.Submit{{Text: "Check", Secondary: true}}, Command: r.command("policy why {capability} {path}"), Fields: []view.Field{
			{Control: view.Select, Name: "capability", Label: "Capability", Value: in.Capability, Options: strings.Fields("read list create update patch delete sudo")},
			{Name: "path", Label: "API path", Value: in.Path, Placeholder: "secret/data/app/db", Mono: true, Required: true},
		}})
		if in.Path == "" {
			return nil
		}
		out, err := r.auth().Why(r.ctx, in)
		if out.GetAllowed() {
			c.Add(view.Notice{Tone: view.Good, Text: "Allowed. " + capitalize(out.Explanation)})
		} else if err == nil {
			c.Add(view.Notice{Tone: view.Bad, Text: "Denied. " + capitalize(out.Explanation)})
		}
		return err
	})
	return r.accessPage(nil, why, r.pathsCard("read sys/policies/paths-self", new(conclavev1.PathsRequest))), nil
}

func (r *request) pathsCard(permission string, in *conclavev1.PathsRequest) view.Block {
	return r.card("Permissions", permission, func(c *view.Card) error {
		in.After, in.Limit = r.query.Get("after"), pageSize
		out, err := r.auth().ListPaths(r.ctx, in)
		if err != nil {
			return err
		}
		t := view.NewTable("Path", "Capabilities", "Environments").Or("No permissions", "", "")
		if in.EntityId != "" {
			c.Title, c.Note = "Rules of the entity and its groups", "Each login adds the policies of its user or role."
			t.Or("Only logins give this entity policies", "", r.command("access what entity:NAME"))
		}
		for _, p := range out.Paths {
			t.Add(view.Mono(p.Path), each(p.Capabilities, view.Tag), view.Muted(cmp.Or(strings.Join(p.Environments, ", "), "all")))
		}
		c.Add(view.Facts{}.With("Policies", r.policyLinks(out.Policies)), r.paged(t, out.GetNextAfter()))
		return nil
	})
}

// identityList is a page of entities or groups.
type identityList struct {
	names
	Info map[string]struct {
		Name    string
		Members int `json:"num_member_entities"`
		Aliases []alias
	} `json:"key_info"`
}

type alias struct {
	Name     string
	Mount    string `json:"mount_path"`
	Type     string `json:"mount_type"`
	Metadata map[string]string
}

// label replaces the names that are random IDs.
func (a alias) label() string {
	switch account := a.Metadata["service_account_name"]; {
	case a.Type == "approle":
		return cmp.Or(a.Metadata["role_name"], a.Name)
	case a.Type == "kubernetes" && account != "":
		return a.Metadata["service_account_namespace"] + "/" + account
	}
	return a.Name
}

func (l *identityList) nameOf(id string) string {
	return displayName(id, l.Info[id].Name, l.Info[id].Aliases)
}

func (l *identityList) byName() []string {
	return slices.SortedFunc(slices.Values(l.Keys), func(a, b string) int { return strings.Compare(l.nameOf(a), l.nameOf(b)) })
}

// identity is an entity or a group.
type identity struct {
	Name, Type string
	Disabled   bool
	Policies   []string
	Aliases    []alias
	Metadata   map[string]string
	Groups     []string `json:"group_ids"`
	Members    []string `json:"member_entity_ids"`
	Subgroups  []string `json:"member_group_ids"`
}

func logins(aliases []alias) (all view.Cell) {
	for _, a := range aliases {
		all = append(all, view.Tag(a.Mount+a.Name))
	}
	return all
}

// displayName prefers a login name to the name that was generated from an entity's ID.
func displayName(id, name string, aliases []alias) string {
	if name == "entity_"+id && len(aliases) > 0 {
		return aliases[0].label()
	}
	return cmp.Or(name, id)
}

func entitiesPage(r *request) (*view.Page, error) {
	out, err := list[identityList](r, "identity/entity/id", r.paging())
	t := view.NewTable("Name", "Logins").Or("No entities", "An entity is created at a person's or service's first login.", r.command("auth enable userpass"))
	for _, id := range out.byName() {
		t.Add(view.Text(out.nameOf(id)).To(link("access/entity", "id", id)), logins(out.Info[id].Aliases))
	}
	return r.accessPage(r.creating("New entity", "identity/entity"), view.NewCard("", r.paged(t, out.Next))), err
}

func groupsPage(r *request) (*view.Page, error) {
	out, err := list[identityList](r, "identity/group/id", r.paging())
	t := view.NewTable("Name", "Members").Or("No groups", "A group gives its policies to all its members.", r.command("write identity/group name=developers"))
	for _, id := range out.byName() {
		t.Add(view.Text(out.Info[id].Name).To(link("access/group", "id", id)), out.Info[id].Members)
	}
	return r.accessPage(r.creating("New group", "identity/group"), view.NewCard("", r.paged(t, out.Next))), err
}

func entityPage(r *request) (*view.Page, error) {
	page, e, err := r.identityPage("entity", crumb("Entities", "access/entities"))
	if err != nil {
		return nil, err
	}
	return page.Add(r.reachCard("entity:"+e.Name), r.pathsCard("read sys/policies/paths", &conclavev1.PathsRequest{EntityId: r.query.Get("id")})), nil
}

// reachCard includes the policies of an entity's logins, which pathsCard does not know.
func (r *request) reachCard(name string) view.Block {
	return r.card("Access to secrets", "read sys/access/what", func(c *view.Card) error {
		out, err := read[conclavev1.AccessWhat](r, "sys/access/what", fields{"identity": name, "after": r.query.Get("secret"), "limit": pageSize})
		if err != nil {
			return err
		}
		t := view.NewTable("Secret", "Access", "Policy", "Through").Or("No access to existing secrets was found", "", "")
		for _, g := range accessreport.MergeRules(out.Grants) {
			t.Add(view.Cell{view.Path(g.Path), view.Tag(g.Environment)}, accessOf(g), g.Policy,
				view.Cell{view.Muted(g.Through), view.Detail(g.Login), view.Detail(g.Condition)})
		}
		if slices.ContainsFunc(out.Grants, isBlocked) {
			c.Add(view.Notice{Tone: view.Bad, Text: "A break-glass order denies the access that is marked as blocked, until the order is lifted."})
		}
		if next := out.GetNextAfter(); next != "" {
			t.Next = r.here("secret", next)
		}
		c.Add(view.Facts{}.With("Policies", r.policyLinks(out.Policies))).Add(warnings(out.Escalations)...).Add(t, view.Notes(out.NotCovered))
		return nil
	})
}

func groupPage(r *request) (*view.Page, error) {
	page, g, err := r.identityPage("group", crumb("Groups", "access/groups"))
	if err != nil {
		return nil, err
	}
	return page.Add(r.membersCard(r.query.Get("id"), g)), nil
}

func identityPath(kind, id string) string { return "identity/" + kind + "/id/" + id }

func (r *request) identityPage(kind string, crumbs []view.Link) (*view.Page, *identity, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, nil, err
	}
	path := identityPath(kind, id)
	e, err := read[identity](r, path, nil)
	facts := view.Facts{}.With("Name", view.Mono(e.Name)).With("ID", view.Mono(id)).With("Type", e.Type).With("Policies", r.policyLinks(e.Policies)).With("Logins", logins(e.Aliases)).
		With("Groups", r.identityLinks("group", e.Groups)).With("Members", r.identityLinks("entity", e.Members)).
		With("Member groups", r.identityLinks("group", e.Subgroups))
	for _, name := range slices.Sorted(maps.Keys(e.Metadata)) {
		facts = facts.With(name, e.Metadata[name])
	}
	return &view.Page{
		Title: displayName(id, e.Name, e.Aliases), Crumbs: crumbs, Badges: view.Cell{badge("disabled").If(e.Disabled)}, Blocks: []view.Block{view.NewCard("Details", facts)},
		Actions: view.Cell{
			view.Button("Audit log", link("audit", "by", id)).If(kind == "entity" && r.may(mayAudit)),
			view.Button("Edit", formLink("write", path)).Primary().Unless(r.denial("update " + path)),
		},
	}, e, err
}

// identityLinks shows the ID of an entity or group whose name the person cannot read.
func (r *request) identityLinks(kind string, ids []string) view.Cell {
	shown := ids[:min(len(ids), pageSize)]
	r.prefetch(prefixed("read "+identityPath(kind, ""), shown)...)
	links := each(shown, func(id string) view.Span {
		if !r.may("read " + identityPath(kind, id)) {
			return view.Tag(id)
		}
		e, _ := read[identity](r, identityPath(kind, id), nil)
		return view.Tag(displayName(id, e.Name, e.Aliases)).To(link("access/"+kind, "id", id))
	})
	return append(links, view.Muted("and "+number(len(ids)-len(shown))+" more").If(len(ids) > len(shown)))
}

func prefixed(prefix string, texts []string) (all []string) {
	for _, text := range texts {
		all = append(all, prefix+text)
	}
	return all
}

func methodsPage(r *request) (*view.Page, error) {
	methods, err := read[map[string]mountInfo](r, "sys/auth", nil)
	return r.accessPage(r.creating("Enable a method", "sys/auth/{path}"), view.NewCard("", mountTable("auth/", *methods))), err
}
