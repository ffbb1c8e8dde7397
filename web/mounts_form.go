package web

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/protectedkeys"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// parameter matches a part of a route's template that the person fills in.
var parameter = lazyregexp.New(`\{(\w+)\}`)

// The names of form fields have prefixes, because an input field can be named like a parameter.
const parameterPrefix, inputPrefix, bodyField = "at_", "in_", "body"

// foldedAfter is the number of fields after which optional ones are folded away.
const foldedAfter = 8

// generated is the form for a route at a path, which can have parameters.
type generated struct {
	*request
	described *conclavev1.RoutesResponse
	route     *conclavev1.RouteDescription
	at        string
}

// formPage is generated from the description of a route.
func formPage(r *request) (*view.Page, error) {
	verb, at := r.query.Get("verb"), r.query.Get("path")
	described, err := r.routes(at)
	if err != nil {
		return nil, err
	}
	route := routeFor(described, verb)
	if route == nil || strings.TrimSuffix(at, "/") == described.Mount || takesKeyShares(route) {
		return nil, fault.New(fault.NotFound, "the console has no form for this operation; see 'conclave path-help'")
	}
	if verb == "write" && (routeFor(described, "patch") != nil || strings.Contains(route.Summary, "replace")) {
		route.Partial = false // the schema goes by the message, which a replacing write can share
	}
	g := generated{r, described, route, at}
	page := &view.Page{Title: capitalize(route.Summary), Badges: view.Cell{view.Tag(at)}, Crumbs: mountCrumbs(described.Mount)}
	if g.editsPart() {
		return page.Add(view.NewCard("", g.chooseObject())), nil
	}
	object := r.seen()
	if !r.posted() {
		if object, err = g.look(); err != nil {
			return nil, err
		}
	}
	if verb == "delete" {
		page.Add(view.Notice{Tone: view.Warn, Text: "This deletes " + at + ". Clients that depend on it will fail."})
	}
	form := g.form(object)
	r.submit(form, func() error { return g.save(page, form) })
	return page.Add(view.NewCard("", form)), nil
}

// editsPart reports whether the route changes settings below an object that the person has yet to
// name, as sys/mounts/{path}/tune does.
func (g generated) editsPart() bool {
	return g.route.Creates && parameter.MatchString(g.at) && !strings.HasSuffix(g.at, "}")
}

// chooseObject leads to the form with the stored settings.
func (g generated) chooseObject() *view.Form {
	form := &view.Form{Fields: g.parameterFields(), Buttons: []view.Submit{{Text: "Continue"}}, Cancel: g.mountLink()}
	return g.submit(form, func() error {
		g.location = g.frame.Base + formLink(g.route.Verb, g.path())
		return nil
	})
}

func (g generated) hasRead() bool {
	return routeFor(g.described, "read").GetTemplate() == g.route.Template
}

func (g generated) mountLink() string { return link("mounts/show", "path", g.described.Mount) }

// path has the posted parameters.
func (g generated) path() string {
	filled := parameter.ReplaceAllStringFunc(g.at, func(name string) string { return g.field(parameterPrefix + strings.Trim(name, "{}")) })
	return strings.TrimSuffix(filled, "/")
}

// look decides between New and Edit. A form in which the person names the object creates it, and a
// form for one object edits the fields that it reads now.
func (g generated) look() (seen, error) {
	if !g.route.Creates {
		return seenNothing, nil
	}
	namedInInput := !g.hasRead() && !parameter.MatchString(g.route.Template)
	if namedInInput || parameter.MatchString(g.at) {
		return seenMissing, nil
	}
	stored, err := g.settings(g.at, g.described)
	switch {
	case fault.Is(err, fault.NotFound):
		return seenMissing, nil
	case err != nil, stored == nil:
		return seenNothing, err
	}
	if name := settingsIn[g.route.Template]; name != "" {
		return seen(encode(changes{name: stored[name]})), nil
	}
	shown := changes{}
	for _, f := range g.route.Fields {
		shown[f.Name] = stored[f.Name]
	}
	return seen(encode(shown)), nil
}

// settingsIn names the field that has the settings, for reads that return them beside a status.
var settingsIn = map[string]string{"sys/audit-sinks/{name}": "settings", "sys/snapshots/schedule": "schedule"}

// valuesOf returns the values that the controls start with.
func (g generated) valuesOf(object seen) changes {
	values := object.values()
	if name := settingsIn[g.route.Template]; name != "" {
		return seen(values[name]).values()
	}
	return values
}

// save sends the posted form. If the page stays, its form then starts from what is stored.
func (g generated) save(page *view.Page, form *view.Form) error {
	verb, path := g.route.Verb, g.path()
	in, err := g.input()
	if err != nil {
		return err
	}
	if err := checkOutlivesSession(g.route, in); err != nil {
		return err
	}
	if err := g.checkProtectedKeys(path, in); err != nil {
		return err
	}
	out, err := g.sendIfUnchanged(verb, path, in)
	if isStale(err) && g.hasRead() {
		page.Actions = view.Cell{view.Button("Edit its settings", formLink(verb, path))}
	}
	if err != nil {
		return err
	}
	var response changes
	_ = json.Unmarshal(out.Output, &response) // an empty response has no fields
	switch {
	case len(response) > 0:
		page.Add(view.Results{responseCard(response, out.Lease, g.route.ReturnsSecret)})
		return g.renew(form)
	case verb == "delete":
		return g.finish(nil, form.Cancel, "Deleted %s.", path)
	}
	return g.finish(nil, link("mounts/object", "path", path), "The %s of %s succeeded.", verb, path)
}

// checkProtectedKeys rejects the deletion of a mount or namespace that would destroy such keys.
func (g generated) checkProtectedKeys(path string, in fields) error {
	if g.route.Verb != "delete" {
		return nil
	}
	cluster := protectedkeys.Cluster(g.callInto)
	switch {
	case strings.HasSuffix(g.route.Template, "sys/mounts/{path}"):
		namespace, mount, _ := strings.Cut(path, "sys/mounts/")
		return cluster.CheckMount(namespace, strings.Trim(mount, "/"))
	case strings.HasSuffix(g.route.Template, "sys/namespaces/{path}"):
		parent, name, _ := strings.Cut(path, "sys/namespaces/")
		return unlessMissing(cluster.CheckNamespace(parent, name, string(encode(in["force"])) == "true"))
	}
	return nil
}

// renew replaces a saved form. An action keeps its input, so that the person can vary it.
func (g generated) renew(form *view.Form) error {
	g.in.PostForm.Del(attemptName)
	object, err := g.look()
	if err != nil {
		g.warn([]string{"the write succeeded, but its result could not be read; reload the page. " + explain(err)})
		return nil
	}
	*form = *g.form(object)
	if object == seenNothing {
		g.in.PostForm.Del(seenName)
		form.Refill(g.in.PostForm)
	}
	return nil
}

// takesKeyShares reports whether a route takes what must never be typed into a web page.
func takesKeyShares(route *conclavev1.RouteDescription) bool {
	return slices.ContainsFunc(route.Fields, func(f *conclavev1.RouteField) bool { return f.Secret && (f.Name == "share" || f.Name == "shares") })
}

func (g generated) parameterFields() (all []view.Field) {
	for _, m := range parameter.FindAllStringSubmatch(g.at, -1) {
		all = append(all, view.Field{Name: parameterPrefix + m[1], Label: labelOf(m[1]), Mono: true, Required: g.route.Creates})
	}
	return all
}

func (g generated) form(object seen) *view.Form {
	route, stored := g.route, g.valuesOf(object)
	form := &view.Form{
		Fields:  append(g.parameterFields(), object.field(), attemptField()),
		Buttons: []view.Submit{{Text: capitalize(route.Verb), Danger: route.Verb == "delete"}}, Cancel: g.mountLink(),
	}
	command := route.Verb + " %s"
	if route.FreeInput {
		body := view.Field{Control: view.Area, Name: bodyField, Label: "JSON object", Required: true}
		if object != seenMissing {
			body.Help = "It replaces any stored object."
		}
		form.Fields = append(form.Fields, body)
	}
	for i, f := range route.Fields {
		control := controlFor(f, stored[f.Name])
		if f.Secret && stored != nil && !route.Partial {
			control.Help += " This form cannot keep a stored value, so enter it again."
		}
		if f.Required || i < foldedAfter && !strings.Contains(g.at, "{"+f.Name+"}") {
			form.Fields = append(form.Fields, control)
		} else {
			form.More = append(form.More, control)
		}
	}
	if len(route.Fields) > 0 || route.FreeInput {
		command += " FIELD=VALUE"
	}
	form.Command = g.command(command, parameter.ReplaceAllStringFunc(g.at, func(name string) string { return strings.ToUpper(strings.Trim(name, "{}")) }))
	return form
}

var formatHints = map[string]string{
	"strings": "One item per line.", "duration": "Seconds, or a duration such as 1h30m.",
	"array": "A JSON array.", "object": "A JSON object.", "any": "A JSON value.",
}

func controlFor(f *conclavev1.RouteField, stored json.RawMessage) view.Field {
	c := view.Field{
		Name: inputPrefix + f.Name, Label: f.Name, Value: displayOf(stored), Placeholder: f.DefaultValue, Mono: true,
		Help: strings.TrimSpace(f.Description + " " + formatHints[f.Type]),
	}
	if f.Required {
		c.Label += " (required)"
	}
	switch {
	case f.Type == "boolean":
		c.Control, c.Options = view.Select, []string{"", "true", "false"}
	case len(f.Allowed) > 0:
		c.Control, c.Options = view.Select, append([]string{""}, f.Allowed...)
	case f.Type == "string" && f.Secret && (strings.Contains(f.Name, "pass") || strings.Contains(f.Name, "secret") || f.Name == "token"):
		c.Control = view.Password
	case f.Type != "duration" && formatHints[f.Type] != "", f.Type == "string":
		c.Control = view.Area // a line of text would drop the line breaks of a pasted certificate
	}
	if c.Control == view.Select {
		if c.Placeholder = "Not specified"; !slices.Contains(c.Options, c.Value) {
			c.Options = append(c.Options, c.Value)
		}
	}
	return c
}

// asPosted changes a text as a text area does.
var asPosted = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\x00", "\ufffd")

// input returns the edited fields. For a route that replaces an object, it adds the others that the
// form has shown.
func (g generated) input() (fields, error) {
	in, route, stored := fields{}, g.route, g.valuesOf(g.seen())
	if route.FreeInput {
		body := []byte(g.text(bodyField))
		if err := checkSize(body); err != nil {
			return nil, err
		}
		var object changes
		if json.Unmarshal(body, &object) != nil {
			return nil, fault.New(fault.Invalid, `enter a JSON object, such as {"name": "value"}`)
		}
		for name, value := range object {
			in[name] = value
		}
	}
	for _, f := range route.Fields {
		switch text := g.text(inputPrefix + f.Name); {
		case text == asPosted.Replace(displayOf(stored[f.Name])):
			if value := stored[f.Name]; !route.Partial && value != nil && string(value) != "null" {
				in[f.Name] = value
			}
		case f.Type == "strings":
			in[f.Name] = lines(text)
		case f.Type == "string" || f.Type == "duration":
			in[f.Name] = text
		case json.Valid([]byte(text)):
			in[f.Name] = json.RawMessage(text)
		default:
			return nil, fault.New(fault.Invalid, "the field %s requires a value of the type %s", f.Name, f.Type)
		}
	}
	return in, nil
}

func responseCard(object changes, lease *conclavev1.Lease, secret bool) view.Block {
	if len(object) == 0 {
		return nil
	}
	card := view.NewCard("Response")
	if lease != nil {
		card.Note = "Lease " + lease.GetId() + ". It is revoked with the token that requested it, at the latest."
	}
	if !secret {
		return card.Add(objectFacts(object))
	}
	for _, name := range slices.Sorted(maps.Keys(object)) {
		if text := displayOf(object[name]); text != "" {
			card.Add(view.Code{Label: name, Text: text, Secret: true})
		}
	}
	return card
}
