//go:build linux

package web_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func formAt(path string) string { return "mounts/form?verb=write&path=" + path }

// formUser fills in generated forms, with or without a browser.
type formUser interface {
	visit(address string)
	// hasForm reports whether the page still has a generated form.
	hasForm() bool
	// send presses a button after filling in pairs of a name and a value. It returns the page's
	// error, or "" if the page reports success.
	send(button string, pairs ...string) (rejection string)
}

type plainUser struct{ *document }

func (u *plainUser) visit(address string) { u.document = u.get(address) }
func (u *plainUser) hasForm() bool        { return strings.Contains(u.source, `name="seen"`) }

func (u *plainUser) send(button string, pairs ...string) (rejection string) {
	u.document = u.submit(button, pairs...)
	for _, n := range elements(u.root, "div") {
		if attribute(n, "class") == "notice bad" {
			rejection += textOf(n)
		}
	}
	return rejection
}

type browserUser struct{ *browser }

func (u browserUser) visit(address string) { u.open(u.console(0) + address) }

func (u browserUser) hasForm() bool {
	return await[bool](u.browser, `return document.querySelector("[name=seen]") !== null`)
}

func (u browserUser) send(button string, pairs ...string) string {
	typed, err := json.Marshal(slices.Collect(slices.Chunk(pairs, 2)))
	u.check(err)
	await[bool](u.browser, `const form = document.querySelector("main form.form") ?? fail("no form");
		for (const [name, value] of %s ?? []) (form.elements[name] ?? fail("no field " + name)).value = value;
		return form.toggleAttribute("data-sent", true)`, typed)
	u.click(button)
	return await[string](u.browser, `if (document.querySelector("[data-sent]")) fail("the form that was sent");
		return document.querySelector("main .notice.bad")?.innerText ?? ""`)
}

// objectForm is the form of a route that stores an object.
type objectForm struct {
	*conclavev1.RouteDescription
	formExample
	// blind is set if the console does not read the object, because it can contain a secret.
	blind bool
}

// objectForms returns the forms of all routes that store an object. A route without an example
// must work with the defaults of formExample.
func (w *world) objectForms(mounts []string, examples map[string]formExample) (all []objectForm) {
	describe := func(at string) []*conclavev1.RouteDescription {
		text, err := w.operator.Call(w.Context(), "read", "sys/internal/ui/routes", fields{"at": at})
		w.check(err)
		out := new(conclavev1.RoutesResponse)
		w.check(protojson.Unmarshal(text, out))
		return out.Routes
	}
	forms := map[string]objectForm{}
	for _, mount := range mounts {
		for _, route := range describe(mount) {
			if route.Verb != "write" {
				continue
			}
			f := objectForm{formExample: examples[route.Template]}
			for _, d := range describe(route.Template) {
				if d.Verb == "write" {
					f.RouteDescription = d
				}
				f.blind = f.blind || d.Verb == "read" && d.ReturnsSecret
			}
			if f.GetCreates() {
				forms[route.Template] = f
			}
		}
	}
	for template := range examples {
		if _, exists := forms[template]; !exists {
			w.Errorf("%s has an example, but stores no object", template)
		}
	}
	for _, template := range slices.Sorted(maps.Keys(forms)) {
		if forms[template].omitted == "" {
			all = append(all, forms[template])
		}
	}
	return all
}

var formParameter = regexp.MustCompile(`\{(\w+)\}`)

// formTrial takes one form through its cases, and compares the stored object after each.
type formTrial struct {
	*world
	objectForm
	user, other formUser
	// root reads the objects. An operator's certificate has no cubbyhole.
	root *client.Client
	// path is the object's, and names are the inputs that lead to it.
	path  string
	names []string
}

func (w *world) tryForm(t *testing.T, f objectForm, name string, user formUser) {
	own := *w
	own.T = t
	x := formTrial{world: &own, objectForm: f, user: user, other: &plainUser{&document{visitor: own.asRoot()}}, root: own.withToken(w.RootToken)}
	x.formExample = f.withDefaults(f.RouteDescription)
	given := slices.Clone(f.at)
	x.path = formParameter.ReplaceAllStringFunc(f.Template, func(parameter string) string {
		value := name
		if len(given) > 0 {
			value, given = given[0], given[1:]
		}
		x.names = append(x.names, "at_"+strings.Trim(parameter, "{}"), value)
		return value
	})
	switch {
	case f.named != "":
		x.tryNamed()
		return
	case strings.HasSuffix(f.Template, "}"):
		x.tryNew()
	case len(x.names) > 0:
		user.visit(formAt(f.Template))
		x.expect(user.send("Continue", x.names...), "")
		x.saves(user, x.first)
	default:
		user.visit(formAt(x.path))
		x.saves(user, x.first)
	}
	if f.fixed == "" {
		x.tryEdit()
	}
}

// tryNew creates the object, and then submits its name again.
func (x *formTrial) tryNew() {
	x.user.visit(formAt(x.Template))
	if x.exists {
		x.other.visit(formAt(x.path))
		x.saves(x.other, x.first)
	} else {
		x.saves(x.user, x.first, x.names...)
	}
	x.reopen(x.Template)
	x.isRejected(cmp.Or(x.fixed, "already exists"), x.second, x.first, x.names...)
}

// tryNamed is tryNew for an object whose name is in the input. Other routes edit it.
func (x *formTrial) tryNamed() {
	x.user.visit(formAt(x.Template))
	x.expect(x.user.send("Write", x.input(x.first)...), "")
	x.path = x.named
	if list, isList := strings.CutSuffix(x.named, "/"); isList {
		for _, id := range x.callAs(x.operator, "list", list, nil)["keys"].([]any) {
			x.path = x.named + id.(string)
			if x.stored() == x.first {
				break
			}
		}
	}
	x.expect(x.stored(), x.first)
	x.reopen(x.Template)
	x.isRejected("already exists", x.second, x.first)
}

// tryEdit changes a field and changes it back on one page, and then saves over another's change.
func (x *formTrial) tryEdit() {
	x.user.visit(formAt(x.path))
	x.saves(x.user, x.second)
	x.reopen(x.path)
	x.saves(x.user, x.first)
	x.reopen(x.path)
	x.other.visit(formAt(x.path))
	x.saves(x.other, x.second)
	if x.blind { // the form has shown nothing, and says that it writes what was entered
		x.saves(x.user, x.first)
	} else {
		x.isRejected("has changed since", x.first, x.second)
	}
}

// reopen keeps the page, unless a save has left it.
func (x *formTrial) reopen(path string) {
	if !x.user.hasForm() {
		x.user.visit(formAt(path))
	}
}

func (x *formTrial) input(value string, pairs ...string) []string {
	pairs = slices.Clone(pairs)
	for pair := range slices.Chunk(x.with, 2) {
		pairs = append(pairs, "in_"+pair[0], pair[1])
	}
	if x.FreeInput {
		return append(pairs, "body", fmt.Sprintf("{%q: %q}", x.field, value))
	}
	return append(pairs, "in_"+x.field, value)
}

// stored returns the field as a person types it.
func (x *formTrial) stored() string {
	x.Helper()
	object := x.callAs(x.root, "read", x.path, nil)
	if x.within != "" {
		object = object[x.within].(fields)
	}
	value := object[x.field]
	if list, _ := value.([]any); len(list) == 1 {
		if text, isText := list[0].(string); isText {
			return text
		}
	}
	if text, isText := value.(string); isText {
		return text
	}
	text, err := json.Marshal(value)
	x.check(err)
	return string(text)
}

func (x *formTrial) saves(user formUser, value string, pairs ...string) {
	x.Helper()
	x.expect(user.send("Write", x.input(value, pairs...)...), "")
	x.expect(x.stored(), value)
}

func (x *formTrial) isRejected(reason, value, kept string, pairs ...string) {
	x.Helper()
	if rejection := x.user.send("Write", x.input(value, pairs...)...); !strings.Contains(rejection, reason) {
		x.Errorf("the page says %q, want %q", rejection, reason)
	}
	x.expect(x.stored(), kept)
}

// Forms sent a plain write whatever their title said, and compared edits with their first values.
func TestGeneratedForms(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 1)
	for i, f := range w.objectForms(w.prepareForms()) {
		t.Run(f.Template, func(t *testing.T) {
			v := w.asRoot()
			v.T = t
			w.tryForm(t, f, fmt.Sprint("gate", i), &plainUser{&document{visitor: v}})
		})
	}
}

func TestGeneratedFormsInTheBrowser(t *testing.T) {
	t.Parallel()
	needChromium(t)
	w := newWorld(t, 1)
	forms := w.objectForms(w.prepareForms())
	rand.New(rand.NewPCG(testsize.Seed(t), 0)).Shuffle(len(forms), func(i, j int) { forms[i], forms[j] = forms[j], forms[i] })
	sample := testsize.Rounds(len(forms), 6)
	b := w.browser()
	b.open(w.console(0)+"sign-in?method=token").fill("Token", w.RootToken).click("Sign in").sees("Overview")
	for i, f := range forms {
		if i < sample || strings.HasPrefix(f.Template, "identity/entity") { // these stay on their page after a save
			t.Log(f.Template)
			w.tryForm(t, f, fmt.Sprint("gate", i), browserUser{b})
		}
	}
}
