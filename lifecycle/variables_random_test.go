package lifecycle_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var (
	environments = []string{"dev", "staging", "prod"}
	roleNames    = []string{"none", "viewer", "developer", "admin"}
	// The outsider has a handwritten policy that only writes. The lead's roles never change.
	people = []string{"lead", "outsider", "ann", "bob", "eve"}
)

const (
	viewer, developer, admin = 1, 2, 3
	// prodValue begins every value that was written to prod. Sink is an address of somebody without
	// a prod role: a program sends them what a variable with that address contains.
	prodValue, sink = "value-of-prod", "sink"
)

// team is a cluster, and a model of its roles and literal variables.
type team struct {
	*scenario.Stage
	*rand.Rand
	tokens    map[string]string
	roles     map[[2]string]int
	variables map[string]map[string]string
}

func newTeam(t testing.TB, seed uint64) *team {
	staff := coretest.Directory("staff", false)
	staff.Routes[0].People = true
	w := &team{scenario.New(t, staff).Unseal(), rand.New(rand.NewPCG(seed, 0)), map[string]string{}, map[[2]string]int{}, map[string]map[string]string{}}
	w.Write("sys/auth/staff", `{"type": "staff"}`)
	w.Write("sys/teams/web", `{"admins": "lead"}`)
	w.Policy("outsider", `path "secret/data/web/orders/*" { capabilities = ["update", "patch"] }`)
	for _, name := range people {
		w.tokens[name], _ = w.Login("staff", fmt.Sprintf(`{"name": %q, "policies": %[1]q}`, name))
	}
	w.try("lead", true, engine.Write, "sys/services/web/orders", `{}`)
	for _, e := range environments {
		w.roles[[2]string{"lead", e}], w.variables[e] = admin, map[string]string{"HOST": "db"}
		w.try("lead", true, engine.Write, "secret/data/web/shared/"+e+"/db", `{"data": {"password": "value-of-%s"}}`, e)
		w.try("lead", true, engine.Write, variablesOf(e), `{"grant": true, "set": [{"name": "HOST", "value": "db"},
			{"name": "URL", "reference": true, "value": "${HOST}/${secret/web/shared/%s/db#password}"}]}`, e)
	}
	return w
}

func variablesOf(environment string) string { return "sys/variables/web/orders/" + environment }
func configOf(environment string) string    { return "secret/data/web/orders/" + environment + "/config" }

func (w *team) pick(all ...string) string        { return all[w.IntN(len(all))] }
func (w *team) role(who, environment string) int { return w.roles[[2]string{who, environment}] }

// try sends a request that must succeed exactly if it is permitted, and looks at what it returns.
func (w *team) try(who string, permitted bool, verb engine.Verb, path, format string, args ...any) bool {
	w.Helper()
	s, input := w.By(w.tokens[who]), fmt.Appendf(nil, format, args...)
	out, err := s.Do(s.Request(verb, path, &conclavev1.CallRequest{Input: input}))
	if (err == nil) != permitted || fault.Is(err, fault.Internal) {
		w.Errorf("%s, with the roles %v, is permitted: %t; %s %s %s: %v", who, w.roles, permitted, verb, path, input, err)
	}
	if w.role(who, "prod") == 0 && strings.Contains(fmt.Sprint(out, err), prodValue) {
		w.Errorf("%s obtains a prod value from %s", who, path)
	}
	return err == nil
}

func (w *team) step(n int) {
	who, e, other, name := w.pick(people...), w.pick(environments...), w.pick(environments...), w.pick("A", "B", "C")
	role, own, value := w.role(who, e), w.variables[e], fmt.Sprintf("value-of-%s-%d", e, n)
	host := map[bool]string{true: "db", false: sink}[w.role(who, "prod") > 0]
	const set = `{"set": [{"name": %q, "value": %q}]}`
	switch w.IntN(11) {
	case 0, 1:
		member, level := w.pick(people[2:]...), 1+w.IntN(3)
		if w.try(who, role == admin, engine.Write, "sys/teams/web/add", `{"member": %q, "role": %q, "environments": %q}`, member, roleNames[level], e) {
			w.roles[[2]string{member, e}] = level
		}
	case 2:
		member := w.pick(people[2:]...)
		if w.try(who, role == admin && w.role(member, e) > 0, engine.Write, "sys/teams/web/"+e+"/remove", `{"member": %q}`, member) {
			delete(w.roles, [2]string{member, e})
		}
	case 3: // concurrently with the lead, who changes another variable
		var both sync.WaitGroup
		both.Go(func() { w.try("lead", true, engine.Write, variablesOf(e), set, "LEAD", value) })
		if own["LEAD"] = value; w.try(who, role >= developer, engine.Write, variablesOf(e), set, name, value) {
			own[name] = value
		}
		both.Wait()
	case 4:
		if w.try(who, role >= developer && own[name] != "", engine.Write, variablesOf(e), `{"unset": %q}`, name) {
			delete(own, name)
		}
	case 5: // a holder of a prod role can give a value away on purpose
		if other != "prod" || w.role(who, other) == 0 {
			permitted := role >= developer && w.role(who, other) >= viewer && w.variables[other][name] != ""
			if w.try(who, permitted, engine.Write, variablesOf(e), `{"promote": %q, "from": %q}`, name, other) {
				own[name] = w.variables[other][name]
			}
		}
	case 6:
		w.try(who, role >= developer && other == e, engine.Write, variablesOf(e),
			`{"grant": true, "set": [{"name": "REF", "reference": true, "value": "%s/${secret/web/shared/%s/db#password}"}]}`, host, other)
	case 7:
		if w.try(who, role >= developer, engine.Patch, configOf(e), `{"data": {"HOST": %q}}`, host) {
			own["HOST"] = host
		}
	case 8:
		w.try(who, role >= viewer, engine.Read, w.pick(configOf(e), variablesOf(e)+"/history", "secret/data/web/shared/"+e+"/db"), `{}`)
		w.try(who, w.role(who, "dev")+w.role(who, "staging")+w.role(who, "prod") > 0, engine.Read, "sys/variables/web/orders", `{"compare": "dev,prod"}`)
	case 9:
		w.try(who, role == admin && other == e, engine.Write, "sys/apps/web/orders/"+e+"/identities/x", `{"identity": "cert", "policies": "app.web.orders.%s", "dry_run": true}`,
			map[bool]string{true: other, false: other + "-none"}[other == e || w.role(who, other) == 0])
		w.try(who, role == admin && other == e, engine.Patch, "secret/metadata/web/shared/"+e+"/db", `{"environment": %q}`, other)
	default:
		if other != "prod" || w.role(who, other) == 0 {
			w.try(who, role >= developer && w.role(who, other) >= viewer, engine.Write, "sys/move",
				`{"copy": true, "from": "secret/web/shared/%s/db", "to": "secret/web/shared/%s/copy%d"}`, other, e, n)
		}
	}
}

func (w *team) get(path string) (map[string]string, []*conclavev1.Reference) {
	out := w.By(w.tokens["lead"]).Must(engine.Read, path, new(conclavev1.GetRequest)).(*conclavev1.GetResponse)
	return dotenv.Fields(out.Value.GetObject()), out.References
}

// run is the lead running the program of an environment.
func (w *team) run(environment string) {
	literals, references := w.get(configOf(environment))
	if !maps.Equal(literals, w.variables[environment]) {
		w.Errorf("%s has %v, want %v", environment, literals, w.variables[environment])
	}
	for _, r := range references {
		value := ""
		for _, p := range r.Parts {
			fields := literals
			if p.Path != "" {
				fields, _ = w.get(reference.APIPath(p))
			}
			value += p.Text + fields[p.Field]
		}
		if strings.Contains(value, sink) && strings.Contains(value, prodValue) {
			w.Errorf("the program sends a prod value to somebody without a prod role: %s=%s", r.Name, value)
		}
	}
}

func TestRandomOperationsKeepProdApart(t *testing.T) {
	t.Parallel()
	w := newTeam(t, testsize.Seed(t))
	w.try("outsider", false, engine.Patch, configOf("prod"), `{"data": {"HOST": %q}}`, sink)
	for n := range testsize.Rounds(15_000, 1500) { // a step is about ten audited requests
		for _, e := range environments {
			w.run(e)
		}
		if t.Failed() {
			t.Fatalf("after %d steps", n)
		}
		w.step(n)
	}
}
