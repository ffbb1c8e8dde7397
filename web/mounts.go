package web

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

type mountInfo struct {
	Type, Description string
	Options           map[string]string
}

// mountList has the mounts that the person can use, by their paths with a final slash.
type mountList struct{ Secret, Auth map[string]mountInfo }

func (r *request) mounts() (*mountList, error) {
	if r.listed != nil {
		return r.listed, nil
	}
	listed, err := read[mountList](r, "sys/internal/ui/mounts", nil)
	if err == nil {
		r.listed = listed
	}
	return listed, err
}

func mountTable(prefix string, mounts map[string]mountInfo) *view.Table {
	t := view.NewTable("Path", "Type", "Description")
	for _, path := range slices.Sorted(maps.Keys(mounts)) {
		m, page := mounts[path], "mounts/show"
		if m.Type == "kv" {
			page = "secrets/browse"
		}
		t.Add(view.Path(prefix+path).To(link(page, "path", prefix+strings.TrimSuffix(path, "/"))), view.Tag(m.Type), view.Muted(capitalize(m.Description)))
	}
	return t
}

func mountsPage(r *request) (*view.Page, error) {
	listed, err := r.mounts()
	page := &view.Page{Title: "Mounts", Lead: "The secrets engines that your policies reach.", Actions: r.creating("Enable an engine", "sys/mounts/{path}")}
	return page.Add(view.NewCard("", mountTable("", listed.Secret).Or("No mounts", "", r.command("mount enable secret")))), err
}

// creating returns a button for the generated form of a route, if the person may use it.
func (r *request) creating(text, template string) view.Cell {
	return view.Cell{view.Button(text, formLink("write", template)).Primary().If(r.mayUse("write", template))}
}

func formLink(verb, path string) string { return link("mounts/form", "verb", verb, "path", path) }

// checksOf returns the permissions of which a verb needs one. A template is checked literally,
// which only a wildcard matches.
func checksOf(verb, path string) []string {
	if verb == "write" {
		return []string{"update " + path, "create " + path}
	}
	return []string{verb + " " + path}
}

func (r *request) mayUse(verb, path string) bool {
	r.prefetch(checksOf(verb, path)...)
	return slices.ContainsFunc(checksOf(verb, path), func(check string) bool { return r.denial(check) == "" })
}

func (r *request) routes(at string) (*conclavev1.RoutesResponse, error) {
	return read[conclavev1.RoutesResponse](r, "sys/internal/ui/routes", fields{"at": at})
}

func routeFor(all *conclavev1.RoutesResponse, verb string) *conclavev1.RouteDescription {
	if i := slices.IndexFunc(all.Routes, func(d *conclavev1.RouteDescription) bool { return d.Verb == verb }); i >= 0 {
		return all.Routes[i]
	}
	return nil
}

func mountCrumbs(mount string) []view.Link {
	return append(crumb("Mounts", "mounts"), crumb(mount, link("mounts/show", "path", mount))...)
}

// operations has a row for each path, with the verbs that the person may use.
func (r *request) operations(routes []*conclavev1.RouteDescription) *view.Table {
	var checks []string
	for _, d := range routes {
		checks = append(checks, checksOf(d.Verb, d.Template)...)
	}
	r.prefetch(checks...)
	buttons, summaries := map[string]view.Cell{}, map[string]string{}
	for _, d := range routes {
		if r.mayUse(d.Verb, d.Template) {
			button := view.Button(capitalize(d.Verb), formLink(d.Verb, d.Template))
			if d.Verb == "delete" {
				button = button.Danger()
			}
			buttons[d.Template] = append(buttons[d.Template], button)
			summaries[d.Template] = cmp.Or(summaries[d.Template], d.Summary)
		}
	}
	t, next := view.NewTable("Path", ""), ""
	paths := slices.DeleteFunc(slices.Sorted(maps.Keys(buttons)), func(path string) bool { return path <= r.query.Get("after") })
	if len(paths) > pageSize {
		paths, next = paths[:pageSize], paths[pageSize-1]
	}
	for _, path := range paths {
		t.Add(view.Cell{view.Mono(path), view.Detail(capitalize(summaries[path]))}, buttons[path])
	}
	return r.paged(t, next)
}

func mountPage(r *request) (*view.Page, error) {
	described, err := r.routes(r.query.Get("path"))
	if err != nil {
		return nil, err
	}
	operations := r.operations(described.Routes).Or("No operations on the whole mount", "Access lists the single paths that your policies allow.", "")
	lists := view.NewCard("Lists")
	for _, d := range described.Routes {
		if path := strings.TrimSuffix(d.Template, "/{path}"); d.Verb == "list" && !strings.Contains(path, "{") && r.mayUse("list", d.Template) {
			lists.Add(view.Items{{Title: view.Cell{view.Mono(path).To(link("mounts/list", "path", path))}, Detail: capitalize(d.Summary)}})
		}
	}
	page := &view.Page{Title: described.Mount + "/", Path: true, Lead: capitalize(described.Summary), Crumbs: crumb("Mounts", "mounts")}
	if len(lists.Blocks) > 0 {
		page.Add(lists)
	}
	return page.Add(view.NewCard("Operations", operations)), nil
}

func listPage(r *request) (*view.Page, error) {
	path := strings.Trim(r.query.Get("path"), "/")
	// Vault's API lists "certs" and reads "cert/NAME".
	directory := path
	described, err := r.routes(directory + "/{name}")
	if err == nil && len(described.Routes) == 0 {
		directory = strings.TrimSuffix(path, "s")
		described, err = r.routes(directory + "/{name}")
	}
	if err != nil {
		return nil, err
	}
	listed, err := list[changes](r, path, r.paging())
	page := &view.Page{Title: path, Path: true, Crumbs: mountCrumbs(described.Mount)}
	t := view.NewTable("Name").Or("The list is empty", "", "")
	if routeFor(described, "write") != nil {
		page.Actions, t.Empty.Command = r.creating("Create", directory+"/{name}"), r.command("write %s/NAME", directory)
	}
	var found names
	if _, hasKeys := (*listed)["keys"]; len(*listed) > 0 && !hasKeys || json.Unmarshal(encode(listed), &found) != nil {
		return page.Add(view.NewCard("", objectFacts(*listed))), err
	}
	for _, key := range found.Keys {
		switch {
		case strings.HasSuffix(key, "/"):
			t.Add(view.Mono(key).To(link("mounts/list", "path", path+"/"+key)))
		case len(described.Routes) > 0:
			t.Add(view.Path(key).To(link("mounts/object", "path", directory+"/"+key)))
		default:
			t.Add(view.Mono(key))
		}
	}
	return page.Add(view.NewCard("", r.paged(t, found.Next))), err
}

// settings reads a path if that is safe without being asked: the response has no secret, and the
// path can also be written. Other reads can issue a credential or start something.
func (r *request) settings(path string, described *conclavev1.RoutesResponse) (changes, error) {
	reading, writing := routeFor(described, "read"), routeFor(described, "write")
	if reading == nil || reading.ReturnsSecret || writing.GetTemplate() != reading.Template || len(writing.Fields) == 0 || !r.may("read "+path) {
		return nil, nil
	}
	out, err := read[changes](r, path, nil)
	return *out, err
}

func objectPage(r *request) (*view.Page, error) {
	at := r.query.Get("path")
	described, err := r.routes(at)
	if err != nil {
		return nil, err
	}
	stored, err := r.settings(at, described)
	if unlessMissing(err) != nil {
		return nil, err
	}
	whole, err := r.routes(described.Mount)
	for _, d := range described.Routes {
		d.Template = at
	}
	for _, d := range whole.Routes { // such as keys/NAME/rotate
		if d.Template = parameter.ReplaceAllLiteralString(d.Template, path.Base(at)); strings.HasPrefix(d.Template, at+"/") {
			described.Routes = append(described.Routes, d)
		}
	}
	page := &view.Page{Title: at, Path: true, Crumbs: mountCrumbs(described.Mount)}
	operations := view.NewCard("Operations", r.operations(described.Routes).Or("No operations", "Your policies allow nothing at this path.", ""))
	if len(stored) == 0 {
		return page.Add(operations), err
	}
	return page.Add(view.Columns{Main: []view.Block{view.NewCard("Settings", objectFacts(stored))}, Side: []view.Block{operations}}), err
}

// displayOf returns a string as it is, a list of strings in lines, and anything else as JSON.
func displayOf(value json.RawMessage) string {
	var text string
	var texts []string
	switch {
	case json.Unmarshal(value, &text) == nil:
		return text
	case json.Unmarshal(value, &texts) == nil:
		return strings.Join(texts, "\n")
	}
	return string(value)
}

func objectFacts(object changes) view.Facts { return appendFacts(nil, nil, object) }

// appendFacts gives each field of a nested object its own line, down to a fixed depth.
func appendFacts(facts view.Facts, parents []string, object changes) view.Facts {
	const maxDepth = 3
	for _, name := range slices.Sorted(maps.Keys(object)) {
		var nested changes
		if names := append(slices.Clip(parents), name); len(names) < maxDepth && json.Unmarshal(object[name], &nested) == nil {
			facts = appendFacts(facts, names, nested)
		} else {
			facts = facts.With(strings.Join(names, " › "), view.Mono(displayOf(object[name])))
		}
	}
	return facts
}
