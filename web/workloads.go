package web

import (
	"cmp"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// identities is the API path of an app's identities.
func (e environment) identities() string { return "sys/apps/" + e.app() + "/identities" }

// workloadKind is a way for an app's workload to authenticate. Subject labels the field for who it
// is.
type workloadKind struct{ kind, name, subject, example string }

var workloadKinds = []workloadKind{
	{"github", "GitHub Actions", "Repository", "acme/orders"},
	{"gitlab", "GitLab CI", "Project", "acme/orders"},
	{"jwt", "Other OIDC", "Subject", "The claim sub of the platform's token"},
	{"k8s", "Kubernetes", "Service account", "NAMESPACE/NAME"},
	{"cert", "Server certificate", "", ""},
	{"approle", "AppRole", "", ""},
	{"spiffe", "SPIFFE", "SPIFFE ID", "spiffe://example.org/orders"},
}

func (r *request) identityNoun() string    { return r.term("login", "identity") }
func (r *request) identitiesTitle() string { return r.term("Machine logins", "Identities") }

func workloadOf(a *conclavev1.App) view.Cell {
	return view.Cell{view.Mono(cmp.Or(a.GetSubjectWithIds(), a.Subject)), view.Tag("branch " + a.Branch).If(a.Branch != ""), view.Tag("tag " + a.Tag).If(a.Tag != ""), view.Tag("pull requests").If(a.PullRequests)}
}

func workloadsPage(r *request, e environment) (*view.Page, error) {
	page := r.serviceFrame(e.service).Add(r.environmentChips(e))
	if check := "read " + e.identities(); !r.may(check) {
		return page.Add(noAccess(e, "The admins of an environment manage its "+strings.ToLower(r.identitiesTitle())+".")), nil
	}
	out, err := read[conclavev1.AppIdentities](r, e.identities(), nil)
	t := view.NewTable("ID", "Type", "Workload").
		Or("No "+strings.ToLower(r.identitiesTitle())+" in "+e.Name, "With one, a server, pod or CI job reads these variables without a service token.", "")
	for _, a := range out.Identities {
		if a.Identity != "token" || !r.onlyTeamRoles { // it only issues the service tokens
			t.Add(view.Mono(a.IdentityId).To(e.link("identity", "id", a.IdentityId)), view.Tag(a.Identity), workloadOf(a))
		}
	}
	page.Actions = view.Cell{view.Button("Add "+r.identityNoun(), e.link("identity/new")).Primary().Unless(r.denial("create " + e.identities() + "/{id}"))}
	return page.Add(view.NewCard("", t)), err
}

func newWorkloadPage(r *request, e environment) (*view.Page, error) {
	k := workloadKinds[max(slices.IndexFunc(workloadKinds, func(k workloadKind) bool { return k.kind == r.query.Get("kind") }), 0)]
	var kinds view.Chips
	for _, other := range workloadKinds {
		kinds = append(kinds, view.Link{Text: other.name, Href: r.here("kind", other.kind), Current: other == k})
	}
	form, flags := &view.Form{Buttons: []view.Submit{{Text: "Add " + r.identityNoun()}}, Cancel: e.link("identities")}, ""
	if k.subject != "" {
		form.Fields, flags = []view.Field{{Name: "subject", Label: k.subject, Placeholder: k.example, Required: true, Focus: true, Mono: true}}, " --subject {subject}"
	}
	if k.kind == "github" || k.kind == "gitlab" {
		flags += "{branch?--branch=}"
		form.Fields = append(form.Fields, view.Field{Name: "branch", Label: "Branch", Value: "main", Mono: true, Help: "Or refs/tags/v* for tags, or refs/pull/* for pull requests on GitHub."})
	}
	if k.kind != "cert" {
		flags += "{auth_path?--auth-path=}"
		form.More = []view.Field{{Name: "auth_path", Label: r.term("Login method", "Path of the auth method"), Mono: true, Help: "Only if an operator has given you one."}}
	}
	form.Fields = append(form.Fields, view.Field{Name: "id", Label: "ID", Value: k.kind, Required: true, Mono: true, Help: "It must be unique in this environment."})
	form.Command = r.term("", r.command("app identity add %s --env %s --identity %s --id {id}"+flags, e.service.id(), e.Name, k.kind))
	r.submit(form, func() error {
		id := r.field("id")
		existing, err := read[conclavev1.AppIdentities](r, e.identities(), nil)
		switch {
		case err != nil:
			return err
		case id == "" || strings.Contains(id, "/"):
			return fault.New(fault.Invalid, "enter an ID without a slash")
		case slices.ContainsFunc(existing.Identities, func(a *conclavev1.App) bool { return a.IdentityId == id }):
			return fault.New(fault.AlreadyExists, "this ID exists; choose another ID")
		}
		in := fields{"identity": k.kind, "subject": r.field("subject"), "branch": r.field("branch"), "auth_path": r.field("auth_path")}
		return r.finish(r.write(e.identities()+"/"+id, in), e.link("identity", "id", id), "Added the %s %s to %s.", r.identityNoun(), id, e.title())
	})
	return e.actionPage(r.term("Add a machine login", "Add an identity")).Add(kinds, view.NewCard("", form)), nil
}

func workloadPage(r *request, e environment) (*view.Page, error) {
	id, err := r.segment("id")
	if err != nil {
		return nil, err
	}
	all, err := read[conclavev1.AppIdentities](r, e.identities(), nil)
	i := slices.IndexFunc(all.Identities, func(a *conclavev1.App) bool { return a.IdentityId == id })
	if i < 0 {
		return nil, cmp.Or[error](err, fault.New(fault.NotFound, "%s has no such %s", e.title(), r.identityNoun()))
	}
	a, at, page := all.Identities[i], e.identities()+"/"+id, e.actionPage(capitalize(r.identityNoun())+" "+id)
	page.Crumbs = append(page.Crumbs, crumb(r.identitiesTitle(), e.link("identities"))...)
	setup := view.NewCard("Setup", view.Facts{}.With("Type", view.Tag(a.Identity)).With("Workload", workloadOf(a)).
		With("Role", view.Mono(a.Role).If(!r.onlyTeamRoles)).With("Reads", view.Mono(r.term(e.title(), a.Directory))))
	setup.Actions = view.Cell{
		view.Post("Show snippet", r.here(), "snippet").Unless(r.denial("read " + at)),
		view.Post("Issue credential", r.here(), "credential").Unless(r.denial("update " + at + "/credential")).If(a.Identity == "cert" || a.Identity == "approle"),
	}
	removal := &view.Form{
		Buttons: []view.Submit{{Text: "Remove " + r.identityNoun(), Do: "remove", Secondary: true, Danger: true, Denial: r.denial("delete " + at)}},
		Fields:  []view.Field{{Name: "confirm", Label: "Type " + id + " to confirm", Required: true, Mono: true}},
		Command: r.term("", r.command("app identity remove %s --env %s --id %s", e.service.id(), e.Name, id)),
	}
	if r.action() == "remove" {
		r.submit(removal, func() error {
			if r.field("confirm") != id {
				return fault.New(fault.Invalid, "type its ID to remove it")
			}
			return r.finish(r.delete(at), e.link("identities"), "Removed the %s %s from %s.", r.identityNoun(), id, e.title())
		})
	} else if r.posted() { // a snippet can contain a RoleID
		err = r.fillSetup(setup, at)
	}
	effect := view.Paragraph{view.Text("This revokes its credentials and tokens. The variables are kept.")}
	return page.Add(view.Columns{Main: []view.Block{setup}, Side: []view.Block{view.NewCard("Remove", effect, removal)}}), err
}

func (r *request) fillSetup(c *view.Card, at string) error {
	if r.action() == "credential" {
		out, err := call[conclavev1.AppCredential](r, "write", at+"/credential", fields{})
		c.Add(view.Code{Label: "Credential, shown only once", Text: out.Credential, Secret: true}, view.Facts{}.With("ID", view.Mono(out.Id)).With("Expires", view.Date(out.Expires)))
		return err
	}
	out, err := read[conclavev1.AppDetails](r, at, nil)
	c.Add(view.Code{Label: "Snippet for " + out.SnippetKind, Text: out.Snippet, Secret: out.RoleId != ""})
	return err
}
