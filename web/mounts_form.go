package web

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/web/internal/view"
)

// parameter matches a part of a route's template that the person fills in.
var parameter = lazyregexp.New(`\{(\w+)\}`)

// The names of form fields have prefixes, because an input field can be named like a parameter.
const parameterPrefix, inputPrefix, bodyField = "at_", "in_", "body"

// foldedAfter is the number of fields after which optional ones are folded away.
const foldedAfter = 8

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
	var stored changes
	if verb == "write" && !parameter.MatchString(at) {
		if stored, err = r.settings(at, described); unlessMissing(err) != nil {
			return nil, err
		}
	}
	page := &view.Page{Title: capitalize(route.Summary), Badges: view.Cell{view.Tag(at)}, Crumbs: mountCrumbs(described.Mount)}
	if verb == "delete" {
		page.Add(view.Notice{Tone: view.Warn, Text: "This deletes " + at + ". Clients that depend on it will fail."})
	}
	if verb == "write" && (routeFor(described, "patch") != nil || strings.Contains(route.Summary, "replace")) {
		route.Partial = false // the schema goes by the message, which a replacing write can share
	}
	form := r.generatedForm(route, at, stored)
	form.Cancel = link("mounts/show", "path", described.Mount)
	r.submit(form, func() error {
		path := strings.TrimSuffix(parameter.ReplaceAllStringFunc(at, func(name string) string { return r.field(parameterPrefix + strings.Trim(name, "{}")) }), "/")
		in, err := r.inputOf(route, stored)
		if err != nil {
			return err
		}
		if verb == "write" && !route.Partial && parameter.MatchString(at) {
			// Engines report a missing object in different ways, so only a successful read counts.
			if existing, _ := r.settings(path, described); len(existing) > 0 {
				page.Actions = view.Cell{view.Button("Edit its settings", formLink(verb, path))}
				return fault.New(fault.AlreadyExists, "%s already exists, and this form would reset its other settings; edit them, or choose another name", path)
			}
		}
		out, err := r.send(verb, path, in)
		if err != nil {
			return err
		}
		var object changes
		if _ = json.Unmarshal(out.Output, &object); len(object) > 0 { // an empty response has no fields
			page.Add(view.Results{responseCard(object, out.Lease, route.ReturnsSecret)})
			return nil
		}
		if verb == "delete" {
			return r.finish(nil, form.Cancel, "Deleted %s.", path)
		}
		return r.finish(nil, link("mounts/object", "path", path), "The %s of %s succeeded.", verb, path)
	})
	return page.Add(view.NewCard("", form)), nil
}

// takesKeyShares reports whether a route takes what must never be typed into a web page.
func takesKeyShares(route *conclavev1.RouteDescription) bool {
	return slices.ContainsFunc(route.Fields, func(f *conclavev1.RouteField) bool { return f.Secret && (f.Name == "share" || f.Name == "shares") })
}

func (r *request) generatedForm(route *conclavev1.RouteDescription, at string, stored changes) *view.Form {
	form := &view.Form{Buttons: []view.Submit{{Text: capitalize(route.Verb), Danger: route.Verb == "delete"}}}
	for _, m := range parameter.FindAllStringSubmatch(at, -1) {
		form.Fields = append(form.Fields, view.Field{Name: parameterPrefix + m[1], Label: labelOf(m[1]), Mono: true})
	}
	command := route.Verb + " %s"
	if route.FreeInput {
		form.Fields = append(form.Fields, view.Field{Control: view.Area, Name: bodyField, Label: "JSON object", Help: "It replaces any stored object.", Required: true})
	}
	for i, f := range route.Fields {
		if control := controlFor(f, stored[f.Name]); f.Required || i < foldedAfter && !strings.Contains(at, "{"+f.Name+"}") {
			form.Fields = append(form.Fields, control)
		} else {
			form.More = append(form.More, control)
		}
	}
	if len(route.Fields) > 0 || route.FreeInput {
		command += " FIELD=VALUE"
	}
	form.Fields, form.More = tracked(form.Fields), tracked(form.More)
	form.Command = r.command(command, parameter.ReplaceAllStringFunc(at, func(name string) string { return strings.ToUpper(strings.Trim(name, "{}")) }))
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

// inputOf returns the edited fields. For a route that replaces an object, it adds the stored ones.
func (r *request) inputOf(route *conclavev1.RouteDescription, stored changes) (fields, error) {
	in := fields{}
	if route.FreeInput {
		body := []byte(r.text(bodyField))
		if err := jsonobject.Measure(body).Within(jsonobject.Size{Depth: jsonobject.MaxDepth, Fields: jsonobject.MaxFields, Items: len(body)}); err != nil {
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
		switch text := r.text(inputPrefix + f.Name); {
		case !r.isEdited(inputPrefix + f.Name):
			if value := stored[f.Name]; !route.Partial && value != nil && string(value) != "null" {
				in[f.Name] = value
			}
		case stored != nil && r.isOutdated(inputPrefix+f.Name, displayOf(stored[f.Name])):
			return nil, fault.New(fault.Conflict, "nothing was saved, because %s has changed since this form was opened; reload the page", f.Name)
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
