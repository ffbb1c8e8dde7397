//go:build accept && linux

package teamyear

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"path"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/engine"
)

// Each action changes both the cluster and the model.

const byAppRole = `{"identity": "approle"}`

// names are those of the variables with credentials. Only one suggests that it is secret.
var names = []string{"API_KEY", "ALERTS", "DATABASE_URL"}

func (y *year) number() value { return value{text: fmt.Sprint(1000 + y.random.IntN(9000))} }

// randomKey returns a key that always looks generated. Reports declare other keys inside a text as
// a gap, which the models do not have.
func randomKey(random *rand.Rand) string {
	return fmt.Sprintf("sampling0a0%013x", random.Uint64()>>12)
}

func (y *year) key() value {
	text := randomKey(y.random)
	return value{text: text, credential: text}
}

// inURL makes a value the password of a connection string.
func inURL(v value, port string) value {
	v.text = fmt.Sprintf("postgres://app:%s@db:%s/shop", v.text, port)
	return v
}

func (y *year) literal() value {
	webhook := "https://chat.example/hooks/" + y.key().text
	return pick(y, []value{y.key(), y.key(), inURL(y.key(), "5432"), {text: webhook, credential: webhook}})
}

func referenceTo(s *secret, field string) value {
	return value{text: placeholder(s.path, field), target: s.path, field: field}
}

// change sends a request of "conclave env". The origins are the variables that its values came
// from.
func (y *year) change(app *secret, in *conclavev1.ChangeVariablesRequest, after fields, origins ...variable) bool {
	before := app.current()
	if maps.Equal(before, after) {
		return false
	}
	y.Logf("  %s v%d: %v", app.app(), len(app.versions)+1, in)
	in.Grant = true
	out, err := y.sdk(y.who).ChangeVariables(y.Context(), path.Dir(app.app()), app.environment(), in)
	if err != nil && slices.ContainsFunc(keys(after), func(name string) bool { return after[name] != before[name] && y.resolve(app, after, name).broken }) {
		y.Logf("  rejected: %v", err)
		return false
	}
	y.ok(err)
	app.write(y.who, y.now(), after)
	for _, v := range y.variables(app) {
		carried := slices.ContainsFunc(origins, func(o variable) bool { return o.credential == v.credential && o.leaked() })
		if before[v.name] != after[v.name] && (carried || v.leaked()) {
			y.saw("leak carried", !v.source.marked[v.credential])
			y.saw("leak restored", in.Rollback > 0 || in.Restore != "")
			v.source.marked[v.credential] = true
			y.expect(mentions(out.Notes, v.name, "leaked"), "%v got a leaked value without a warning: %v", v, out)
		}
	}
	return true
}

func (y *year) set(app *secret, name string, v value, origins ...variable) bool {
	in := &conclavev1.ChangeVariablesRequest{Set: []*conclavev1.VariableValue{{Name: name, Value: v.text, Reference: v.isReference()}}}
	return y.change(app, in, app.current().with(name, v), origins...)
}

// put replaces the literals of a secret through the Vault API.
func (y *year) put(s *secret, after fields) {
	data := map[string]any{}
	for name, v := range after {
		if !v.isReference() {
			data[name] = v.text
		}
	}
	y.Logf("  put %s v%d: %v", s.path, len(s.versions)+1, data)
	s.write(y.who, y.now(), after)
	y.http(y.who, http.MethodPost, s.path, data)
}

func (y *year) join() {
	name := fmt.Sprintf("member%03d", len(y.everyone))
	y.as(lead).Write("sys/teams/web/add", `{"role": "developer", "member": %q, "environments": "dev,staging,prod"}`, name)
	y.members, y.everyone = append(y.members, name), append(y.everyone, name)
}

// identityOf logs in as an app, and returns its name.
func (y *year) identityOf(app *secret) string {
	name, route := strings.ReplaceAll(app.app(), "/", "."), "sys/apps/"+app.app()
	if y.tokens[name] == "" {
		role, credential := y.as(lead).Op(engine.Read, route, "").Text("role_id"), y.as(lead).Op(engine.Write, route+"/credential", "").Text("credential")
		y.tokens[name], _ = y.By("").Login("approle", fmt.Sprintf(`{"role_id": %q, "secret_id": %q}`, role, credential))
	}
	return name
}

// run gets the variables as a program does, and signs off.
func (y *year) run(who string, app *secret) (map[string]string, error) {
	sdk := y.sdk(who)
	instance := sdk.NewInstance("", "host")
	ctx := instance.Context(y.Context())
	config, err := sdk.KV("secret").Get(ctx, app.path)
	if err != nil {
		return nil, err
	}
	defer func() { y.ok(instance.SignOff(y.Context())) }()
	app.read(who, y.now())
	return config.Resolve(nil, func(t client.ReferenceTarget) (client.TargetContent, error) {
		content, err := sdk.ReadTarget(ctx, t)
		if err == nil {
			y.at(t.Path).read(who, y.now())
		}
		return content, err
	})
}

// orderIsDone resumes the order, and reports whether "breakglass status --wait" would succeed.
func (y *year) orderIsDone() bool {
	open := func() bool {
		return slices.ContainsFunc(y.TargetsOf(y.order), func(t *conclavev1.OrderTarget) bool { return t.Status != "done" })
	}
	if open() {
		y.Alice.Write("sys/breakglass/orders/"+y.order.Id+"/resume", "")
		y.settle()
	}
	return y.StateOf(y.order) == "done" && !open()
}
