package web

import (
	"cmp"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// service has the names of a service's variables, and no values.
type service struct{ *conclavev1.ServiceVariables }

func (s service) id() string { return s.Owner + "/" + s.Name }

func (s service) link(page string, query ...string) string {
	return link("services/"+page, append(query, "service", s.id())...)
}

func (s service) environments() (all []environment) {
	for _, e := range s.Environments {
		all = append(all, environment{e, s})
	}
	return all
}

// names returns the variables of all environments, and sets the shared sets that any includes.
func (s service) names() []string { return s.rows(false) }
func (s service) sets() []string  { return s.rows(true) }

func (s service) rows(inclusions bool) (all []string) {
	for _, e := range s.Environments {
		for _, v := range e.Variables {
			if v.GetInclusion() == inclusions {
				all = append(all, v.Name)
			}
		}
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (s service) environment(name string) (environment, error) {
	for _, e := range s.environments() {
		if e.Name == name {
			return e, nil
		}
	}
	return environment{}, fault.New(fault.NotFound, "%s has no such environment", s.id())
}

// preferred returns the first environment that suits a page, or else the first of all.
func (s service) preferred(suits func(environment) bool) environment {
	all := s.environments()
	return all[max(slices.IndexFunc(all, suits), 0)]
}

// environment is one app of a service.
type environment struct {
	*conclavev1.ServiceEnvironment
	service service
}

func (e environment) app() string     { return e.service.id() + "/" + e.Name }
func (e environment) title() string   { return appTitle(e.app()) }
func (e environment) config() *secret { return &secret{mount: e.Mount, name: e.Path, versioned: true} }

func (e environment) link(page string, query ...string) string {
	return e.service.link(page, append(query, "env", e.Name)...)
}

// variable returns nil if the variable is missing or unknown.
func (e environment) variable(name string) *conclavev1.VariableInfo {
	i, found := slices.BinarySearchFunc(e.Variables, name, func(v *conclavev1.VariableInfo, name string) int { return strings.Compare(v.Name, name) })
	if !found {
		return nil
	}
	return e.Variables[i]
}

func (r *request) readDenial(e environment) string { return r.denial(e.config().check("read", "data")) }

func (r *request) readNeedsApproval(e environment) bool {
	return r.readDenial(e) == "" && !r.may(e.config().check("read", "data"))
}

// readConfig offers no approval, which would run only the read, and not the action that needs it.
func (r *request) readConfig(e environment) (*conclavev1.GetResponse, error) {
	if r.readNeedsApproval(e) {
		return nil, approvalElsewhere(e)
	}
	out, err := r.get(e.config(), 0)
	if err != nil && fault.From(err).Code == fault.ApprovalRequired {
		err = approvalElsewhere(e)
	}
	return out, err
}

func approvalElsewhere(e environment) error {
	return fault.New(fault.Denied, "reading %s requires approval. To request it, press \"Open the secret\" beside a variable. "+
		"An approved read shows all literal values once, resolves no references, and creates no file.", e.title())
}

func (r *request) writeDenial(e environment) string {
	if e.Writable {
		return ""
	}
	return r.denial(e.config().check("update", "data"))
}

func (r *request) envCommand(e environment, format string, args ...string) string {
	return r.addressed(advice.ForApp(e.app()).Command("env "+format, args...))
}

var serviceID = lazyregexp.New(`^[^/]+/[^/]+$`)

// withService loads the service that the URL names.
func withService(handle func(*request, service) (*view.Page, error)) handler {
	return func(r *request) (*view.Page, error) {
		id := r.query.Get("service")
		if !serviceID.MatchString(id) {
			return nil, fault.New(fault.Invalid, "the address has no valid service")
		}
		out, err := read[conclavev1.ServiceVariables](r, "sys/variables/"+id, nil)
		if err != nil {
			return nil, err
		}
		s := service{out}
		var checks []string
		for _, e := range s.environments() {
			c := e.config()
			checks = append(checks, c.check("read", "data"), c.check("update", "data"), c.check("read", "metadata"), "read "+e.identities(), "read "+e.tokens())
		}
		r.prefetch(checks...)
		return handle(r, s)
	}
}

// withEnvironment also selects the environment that the URL names.
func withEnvironment(handle func(*request, environment) (*view.Page, error)) handler {
	return withService(func(r *request, s service) (*view.Page, error) {
		e, err := s.environment(r.query.Get("env"))
		if err != nil {
			return nil, err
		}
		return handle(r, e)
	})
}

// serviceFrame has the tabs of a service. They keep the selected environment.
func (r *request) serviceFrame(s service) *view.Page {
	selected := cmp.Or(r.query.Get("env"), s.preferred(environment.GetReadable).Name)
	tabs := []destination{
		{"Variables", "services/show", ""},
		{"History", "services/history", ""},
		{"Rollout", "services/rollout", ""},
		{"Previews", "services/previews", ""},
		{"Readers", "services/readers", ""},
	}
	if slices.ContainsFunc(s.environments(), func(e environment) bool {
		return !e.GetShared() && (r.may("read "+e.tokens()) || r.may("read "+e.identities()))
	}) {
		tabs = append(tabs, destination{"Service tokens", "services/tokens", ""}, destination{r.identitiesTitle(), "services/identities", ""})
	}
	page := &view.Page{
		Title: s.id(), Path: true, Production: r.page != "services/show" && isProduction(selected),
		Crumbs: crumb("Services", "services"), Tabs: r.tabs(tabs, "service", s.id(), "env", selected),
	}
	page.Tabs[0].Current = page.Tabs[0].Current || r.page == "services/variable"
	return page
}

func (e environment) actionPage(title string) *view.Page {
	return &view.Page{Title: title, Badges: view.Cell{view.Tag(e.Name)}, Production: isProduction(e.Name), Crumbs: append(crumb("Services", "services"), crumb(e.service.id(), e.service.link("show"))...)}
}

// environmentChips lead to the same page for the other environments.
func (r *request) environmentChips(current environment, query ...string) (chips view.Chips) {
	for _, e := range current.service.environments() {
		chips = append(chips, view.Link{Text: e.Name, Href: link(r.page, append(query, "service", e.service.id(), "env", e.Name)...), Current: e.Name == current.Name, Production: isProduction(e.Name)})
	}
	return chips
}

// variableChips lead to the grid, and to the editor of each environment.
func variableChips(s service, current string) view.Chips {
	chips := view.Chips{{Text: "All environments", Href: s.link("show"), Current: current == ""}}
	for _, e := range s.environments() {
		chips = append(chips, view.Link{Text: e.Name, Href: e.link("variable"), Current: e.Name == current, Production: isProduction(e.Name)})
	}
	return chips
}

var productionName = lazyregexp.New(`^(prod|production|prd|live)($|[-_\d])`)

func isProduction(environment string) bool { return productionName.MatchString(environment) }

func environmentTag(name string) view.Span {
	if isProduction(name) {
		return view.Tag(name).Production()
	}
	return view.Tag(name)
}

// environmentOf returns the environment whose variables a secret holds, if the editor can list
// them.
func (r *request) environmentOf(s *secret) (environment, bool) {
	if path.Base(s.name) != reference.Config {
		return environment{}, false
	}
	e, _, ok := r.variableAt(s.path())
	return e, ok && e.Unknown == "" && e.Readable
}

func noAccess(e environment, denial string) view.Block {
	return view.NewCard("", view.Empty{Title: "You cannot see this for " + e.Name, Text: denial})
}

func serviceReadersPage(r *request, e environment) (*view.Page, error) {
	page := r.serviceFrame(e.service).Add(r.environmentChips(e))
	if check := e.config().check("read", "metadata"); !r.may(check) {
		return page.Add(noAccess(e, r.denial(check))), nil
	}
	if e.Version == 0 {
		return page.Add(view.NewCard("", view.Empty{Title: "No variables in " + e.Name + " yet", Text: "Readers appear after the first variable is set."})), nil
	}
	if page.Add(r.readersCard("Recent readers", e.config())); r.onlyTeamRoles {
		return page.Add(r.peopleCard(e)), nil
	}
	return page.Add(r.grantsCard(e.config())), nil
}

// view lists the variables with their origins.
func (e environment) view() *reference.Environment {
	return reference.Described(e.ServiceEnvironment, nil, nil)
}

// isUnused reports whether the environment was never written.
func (e environment) isUnused() bool { return e.Version == 0 && e.Unknown == "" }
