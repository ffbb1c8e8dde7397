//go:build accept && linux

package teamyear

import (
	"errors"
	"net/http"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
)

type step struct {
	name   string
	weight int
	// take returns false, and changes nothing, if the step is not possible now.
	take func(*year) bool
}

var steps = []step{
	{"set", 3, func(y *year) bool { return y.set(pick(y, y.apps), pick(y, names), y.literal()) }},
	{"password in a reference", 1, func(y *year) bool { return y.set(pick(y, y.apps), pick(y, names), inURL(y.key(), "${PORT}")) }},
	{"unset", 1, (*year).unset},
	{"edit over HTTP", 2, (*year).editOverHTTP},
	{"releases", 2, (*year).releases},
	{"promote", 4, (*year).promote},
	{"propose", 2, (*year).propose},
	{"roll back a variable", 4, (*year).rollBackVariable},
	{"roll back an environment", 1, (*year).rollBackEnvironment},
	{"refer", 4, (*year).refer},
	{"extract", 2, (*year).extract},
	{"inline", 1, (*year).inline},
	{"write a target", 2, (*year).writeTarget},
	{"remove a field", 1, (*year).removeField},
	{"delete a target", 1, (*year).deleteTarget},
	{"undelete a target", 2, (*year).undeleteTarget},
	{"move a target", 1, (*year).moveTarget},
	{"recreate an app", 1, (*year).recreateApp},
	{"run", 3, (*year).runLocally},
	{"leak", 3, (*year).leak},
	{"order", 1, (*year).placeOrder},
	{"replace a leaked value", 3, (*year).replaceOne},
	{"replace all leaked values", 1, (*year).replaceAll},
	{"contractor", 1, (*year).contractor},
	{"temporary environment", 1, (*year).temporaryEnvironment},
	{"share", 3, (*year).share},
	{"leave", 1, (*year).leave},
}

// variable picks a variable with a credential.
func (y *year) variable(fits func(variable) bool) (variable, bool) {
	return pickIf(y, y.variables(y.apps...), func(v variable) bool { return v.credential != "" && fits(v) })
}

func exists(s *secret) bool { return len(s.current()) > 0 }

func (y *year) targetFor(app *secret) (*secret, bool) {
	return pickIf(y, y.shared, func(s *secret) bool { return exists(s) && s.environment() == app.environment() })
}

func (y *year) unset() bool {
	app, name := pick(y, y.apps), pick(y, names)
	return y.change(app, &conclavev1.ChangeVariablesRequest{Unset: []string{name}}, app.current().with(name, value{}))
}

func (y *year) editOverHTTP() bool {
	app, name := pick(y, y.apps), pick(y, names)
	if app.current()[name].isReference() || !y.starts(app, app.current()) {
		return false
	}
	y.http(y.who, http.MethodGet, app.path, nil)
	app.read(y.who, y.now())
	for _, v := range y.variables(app) {
		v.source.read(y.who, y.now())
	}
	y.put(app, app.current().with(name, y.literal()))
	return true
}

// releases displaces all of the newest versions, with patches through both APIs.
func (y *year) releases() bool {
	app := pick(y, y.apps)
	y.Logf("  patch %s", app.path)
	for i := range retained + 1 {
		v := y.number()
		if patch := map[string]any{"RELEASE": v.text}; i%2 == 0 {
			y.http(y.who, http.MethodPatch, app.path, patch)
		} else {
			_, err := y.sdk(y.who).KV("secret").Patch(y.Context(), app.path, patch)
			y.ok(err)
		}
		app.write(y.who, y.now(), app.current().with("RELEASE", v))
	}
	return true
}

func (y *year) promote() bool {
	v, found := y.variable(func(v variable) bool { return v.source == v.app })
	if !found {
		return false
	}
	to, _ := pickIf(y, y.apps, func(s *secret) bool { return s != v.app && path.Dir(s.app()) == path.Dir(v.app.app()) })
	in := &conclavev1.ChangeVariablesRequest{From: v.app.environment(), Promote: []string{v.name}}
	return y.change(to, in, to.current().with(v.name, v.app.current()[v.name]), v)
}

func (y *year) rollBackVariable() bool {
	app, name := pick(y, y.apps), pick(y, names)
	c, found := pickIf(y, app.history[name], func(c change) bool { return !c.expired && c.verb != "removed" })
	if !found {
		return false
	}
	in := &conclavev1.ChangeVariablesRequest{Restore: name, RestoreVersion: c.version}
	if slices.Index(app.history[name], c) == 1 {
		in.RestoreVersion = 0 // the previous value is the default
	}
	return y.change(app, in, app.current().with(name, app.versions[c.version-1][name]))
}

func (y *year) rollBackEnvironment() bool {
	app := pick(y, y.apps)
	n := max(1, len(app.versions)-y.random.IntN(retained))
	return y.change(app, &conclavev1.ChangeVariablesRequest{Rollback: uint32(n)}, app.versions[n-1])
}

func (y *year) refer() bool {
	app := pick(y, y.apps)
	s, found := y.targetFor(app)
	if !found {
		return false
	}
	v := referenceTo(s, pick(y, keys(s.current())))
	return y.set(app, pick(y, names), pick(y, []value{v, inURL(v, "${PORT}")}))
}

// extract stores the same key or password in a shared secret, which replaces nothing.
func (y *year) extract() bool {
	v, found := y.variable(func(v variable) bool { return v.source == v.app && !strings.Contains(v.credential, "/") })
	if !found {
		return false
	}
	s, found := y.targetFor(v.app)
	if !found {
		return false
	}
	y.put(s, s.current().with("first", value{text: v.credential, credential: v.credential}))
	return y.set(v.app, v.name, referenceTo(s, "first"), v)
}

// inline replaces a reference with its value.
func (y *year) inline() bool {
	v, found := y.variable(func(v variable) bool { return v.source != v.app })
	return found && y.set(v.app, v.name, value{text: v.text, credential: v.credential}, v)
}

func (y *year) writeTarget() bool {
	s := pick(y, y.shared)
	if len(s.versions) == 0 && len(y.dependents(s)) == 0 { // leave room for moves
		return false
	}
	y.put(s, s.current().with(pick(y, []string{"first", "second"}), y.key()))
	return true
}

// breaking makes a write that removes a field of a target, or all for "". It must be rejected while
// a working reference needs the field, so it is repeated while those variables are deleted.
func (y *year) breaking(s *secret, field string, write func() error) {
	kv, needing := y.sdk(lead).KV("secret"), map[string]bool{}
	for _, v := range y.dependents(s) {
		if !v.broken && (field == "" || v.field == field) {
			needing[v.app.path] = true
		}
	}
	if len(needing) > 0 {
		err := write()
		y.expect(errors.Is(err, client.ErrPrecondition), "%v need %s, and its removal returns %v", keys(needing), s.path, err)
	}
	for _, config := range keys(needing) {
		y.ok(kv.Delete(y.Context(), config))
	}
	y.ok(write())
	for _, config := range keys(needing) {
		y.ok(kv.Undelete(y.Context(), config))
	}
}

func (y *year) removeField() bool {
	s, found := pickIf(y, y.shared, func(s *secret) bool { return len(s.current()) > 1 })
	if found {
		y.Logf("  remove a field of %s", s.path)
		y.breaking(s, "second", func() error {
			_, err := y.sdk(y.who).KV("secret").Patch(y.Context(), s.path, map[string]any{"second": nil})
			return err
		})
		s.write(y.who, y.now(), s.current().with("second", value{}))
	}
	return found
}

func (y *year) deleteTarget() bool {
	s, found := pickIf(y, y.shared, exists)
	if found {
		y.Logf("  delete %s", s.path)
		y.breaking(s, "", func() error { return y.sdk(y.who).KV("secret").Delete(y.Context(), s.path) })
		s.deleted = true
	}
	return found
}

func (y *year) undeleteTarget() bool {
	s, found := pickIf(y, y.shared, func(s *secret) bool { return s.deleted })
	if found {
		y.Logf("  undelete %s", s.path)
		y.ok(y.sdk(lead).KV("secret").Undelete(y.Context(), s.path, uint32(len(s.versions))))
		s.deleted = false
	}
	return found
}

func (y *year) moveTarget() bool {
	to, found := pickIf(y, y.shared, func(s *secret) bool { return len(s.versions) == 0 })
	if !found {
		return false
	}
	from, found := y.targetFor(to)
	if !found || slices.ContainsFunc(keys(y.exposed), from.current().has) { // a marked secret cannot move
		return false
	}
	y.Logf("  move %s to %s", from.path, to.path)
	y.breaking(from, "", func() error {
		_, err := y.sdk(lead).MoveSecret(y.Context(), "", &conclavev1.MoveSecretRequest{From: "secret/" + from.path, To: "secret/" + to.path})
		return err
	})
	y.ok(y.sdk(lead).KV("secret").Purge(y.Context(), from.path))
	from.path, to.path = to.path, from.path
	from.move(y.now())
	return true
}

func (y *year) recreateApp() bool {
	app, found := pickIf(y, y.apps, func(s *secret) bool { return y.starts(s, s.current()) })
	if found {
		y.Logf("  recreate %s", app.app())
		y.as(lead).Op(engine.Delete, "sys/apps/"+app.app(), "")
		y.as(lead).Write("sys/apps/"+app.app(), byAppRole)
	}
	return found
}

func (y *year) runLocally() bool {
	app := pick(y, y.apps)
	y.Logf("  run %s", app.app())
	y.compareRun(y.who, app)
	return true
}

func (y *year) leak() bool {
	v, found := y.variable(func(v variable) bool { return !v.leaked() })
	if found {
		y.Logf("  leak %v: %s", v, v.credential)
		out := y.as(y.who).Must(engine.Write, "sys/variables/"+v.app.app()+"/leaked", &conclavev1.LeakRequest{Names: []string{v.name}})
		y.mark(v.credential, v.app.environment())
		y.compareLeakReport(v, out.(*conclavev1.LeakReport))
	}
	return found
}

func (y *year) placeOrder() bool {
	v, found := y.variable(func(variable) bool { return y.order == nil })
	if !found {
		return false
	}
	y.Logf("  order for %s", v.app.app())
	y.order, y.ordered = y.Activate(scenario.Statement("path=secret/"+v.app.app(), "rotate")), nil
	for _, v := range y.variables(v.app) {
		if v.credential != "" {
			y.mark(v.credential, v.app.environment())
			y.ordered = append(y.ordered, v.credential)
		}
	}
	for credential := range v.app.firstStored { // its earlier versions were readable too
		if credential != "" {
			y.exposed[credential] = true
		}
	}
	return true
}

func (y *year) replace(s *secret, field string) {
	if slices.Contains(y.apps, s) {
		y.set(s, field, y.literal())
	} else {
		y.put(s, s.current().with(field, y.key()))
	}
}

func (y *year) replaceOne() bool {
	v, found := y.variable(variable.leaked)
	if found {
		y.replace(v.source, v.field)
	}
	return found
}

// replaceAll must finish the order.
func (y *year) replaceAll() bool {
	if y.order == nil {
		return false
	}
	for _, s := range y.secrets() {
		if s.deleted {
			y.replace(s, "first")
		}
		for _, field := range keys(s.current()) {
			if y.exposed[s.current()[field].credential] {
				y.replace(s, field)
			}
		}
	}
	y.expect(y.orderIsDone(), "the order waits although every leaked value was replaced: %v", y.TargetsOf(y.order))
	return true
}

func (y *year) leave() bool {
	token := y.token(y.who)
	y.compareLeaver(y.Must(engine.Write, "sys/access/offboard", &conclavev1.OffboardRequest{Person: y.who}).(*conclavev1.MemberReport))
	y.expect(!y.Served(token, pick(y, y.apps).path), "%s can read after leaving", y.who)
	y.members = slices.DeleteFunc(y.members, func(name string) bool { return name == y.who })
	y.join()
	return true
}
