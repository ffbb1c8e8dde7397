package govern_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// accessWorld is a cluster with random policies, groups, roles, tokens, certificates and shares.
type accessWorld struct {
	*coretest.Stage
	random   *rand.Rand
	accessor string
	secrets  []string
	// callers return a caller for each identity. The roles log in only then.
	callers map[string]func() *coretest.Stage
}

const policyCount = 10

func (w *accessWorld) pick(from ...string) string { return from[w.random.IntN(len(from))] }

func (w *accessWorld) somePolicies() (names []string) {
	for range 1 + w.random.IntN(2) {
		names = append(names, fmt.Sprint("p", w.random.IntN(policyCount)))
	}
	return names
}

func asJSON(list []string) []byte {
	text, _ := json.Marshal(append([]string{}, list...))
	return text
}

func (w *accessWorld) rule() string {
	alias := "{{identity.entity.aliases." + w.accessor
	directory := w.pick("r0", "r1", "r5", "+", "+", "{{identity.entity.metadata.team}}",
		alias+".name}}", alias+".metadata.role_name}}", "{{identity.groups.names.g1.metadata.team}}")
	path := w.pick("secret/data/", "secret/data/", "secret/data/", "secret/+/", "secret/destroy/") +
		w.pick("*", "r*", directory+"/*", directory+"/*", directory+"/a", directory+"/a*")
	if w.random.IntN(6) == 0 {
		return fmt.Sprintf("path %q { capabilities = [\"deny\"] }\n", path)
	}
	return fmt.Sprintf("path %q { capabilities = [%s] }\n", path,
		w.pick(`"read"`, `"read"`, `"read", "update"`, `"patch"`, `"create", "list"`, `"delete"`))
}

func newAccessWorld(t *testing.T, seed uint64) *accessWorld {
	w := &accessWorld{Stage: setUpAccess(t), random: rand.New(rand.NewPCG(seed, 0)), callers: map[string]func() *coretest.Stage{}}
	w.accessor = mountAccessor(w.Stage, "approle")
	for _, name := range []string{"r0/a", "r0/ab", "r1/a", "r1/c/d", "r5/a", "r5/c", "x/c", "y/c"} {
		w.Secret(name, "team", w.pick("dev", "prod", ""))
		w.secrets = append(w.secrets, name)
	}
	for i := range policyCount {
		w.Policy(fmt.Sprint("p", i), w.rule()+w.rule()+w.pick("", "", "", `environment = "prod"`, `environment = "dev"`))
	}
	w.addGroups(w.addRoles())

	holder := w.LogIn("auth/token/create", `{"policies": %s}`, asJSON(w.somePolicies()))
	w.callers[fmt.Sprint("token:", holder.JSON(engine.Read, "auth/token/lookup-self", "")["accessor"])] = func() *coretest.Stage { return holder }
	host := w.Certified(&conclavev1.IssueCertificateRequest{
		Name: "host", Role: conclavev1.Role_ROLE_CLIENT, Policies: w.somePolicies(),
		Grants: []*conclavev1.Grant{{Path: "secret/data/x/*", Capabilities: []string{"read"}}},
	})
	w.callers["certificate:host"] = func() *coretest.Stage { return host }
	w.Write("auth/token/roles/jobs", `{"allowed_policies": %s}`, asJSON(w.somePolicies()[:1]))
	w.callers["auth/token/roles/jobs"] = func() *coretest.Stage { return w.LogIn("auth/token/create/jobs", "{}") }
	for _, receiver := range []string{"e0", "e1", "host"} {
		w.Write("sys/sharing/secret/"+w.pick(w.secrets...), `{"with": %q}`, receiver)
	}
	return w
}

// addRoles gives four of six roles an entity, and returns the IDs of these.
func (w *accessWorld) addRoles() (entities []string) {
	for i := range 6 {
		name := fmt.Sprint("r", i)
		w.Write("auth/approle/role/"+name, `{"role_id": %q, "token_policies": %s}`, name, asJSON(w.somePolicies()))
		w.callers["auth/approle/role/"+name] = func() *coretest.Stage { return w.AppRole(name) }
		if i < 4 {
			id := w.Write("identity/entity", `{"name": "e%d", "policies": %s, "metadata": {"team": %q}}`,
				i, asJSON(w.somePolicies()[1:]), w.pick("r0", "x", "r*"))["id"].(string)
			w.Write("identity/entity-alias", `{"name": %q, "canonical_id": %q, "mount_accessor": %q}`, name, id, w.accessor)
			entities = append(entities, id)
		}
	}
	return entities
}

func (w *accessWorld) addGroups(entities []string) {
	var groups []string
	for i := range 3 {
		id := w.Write("identity/group", `{"name": "g%d", "policies": %s, "member_entity_ids": [%q], "member_group_ids": %s, "metadata": {"team": "y"}}`,
			i, asJSON(w.somePolicies()), w.pick(entities...), asJSON(groups[w.random.IntN(i+1):]))["id"].(string)
		groups = append(groups, id)
	}
}

// reported returns "IDENTITY ACCESS PATH" for the direct access that who reports, and that what
// does.
func (w *accessWorld) reported() (byWho, byWhat map[string]bool) {
	byWho, byWhat = map[string]bool{}, map[string]bool{}
	add := func(to map[string]bool, grants []*conclavev1.AccessGrant, path string) {
		for _, g := range grants {
			for _, kind := range g.Access {
				if !g.Indirect && g.Policy != "root" {
					to[g.Identity+" "+kind+" "+cmp.Or(path, g.Path)] = true
				}
			}
		}
	}
	for _, name := range w.secrets {
		add(byWho, who(w.Stage, "secret/"+name).Grants, "secret/"+name)
	}
	for name := range w.callers {
		add(byWhat, w.Must(engine.Read, "sys/access/what", &conclavev1.AccessWhatRequest{Identity: name}).(*conclavev1.AccessWhat).Grants, "")
	}
	return byWho, byWhat
}

// attempts are requests to a secret. The writes fail after their authorization, or touch no
// version.
var attempts = []struct {
	kind            string
	verb            engine.Verb
	endpoint, input string
}{
	{"read", engine.Read, "data", ""},
	{"change", engine.Write, "data", `{"data": {"k": "w"}, "options": {"cas": 99}}`},
	{"change", engine.Patch, "data", `{"data": {"k": "w"}, "options": {"cas": 99}}`},
	{"change", engine.Write, "delete", `{"versions": [99]}`},
	{"change", engine.Write, "destroy", `{"versions": [99]}`},
	{"change", engine.Write, "history", "{}"},
	{"change", engine.Write, "metadata", `{"max_versions": 9999}`},
	{"change", engine.Patch, "metadata", `{"max_versions": 9999}`},
	{"change", engine.Delete, "data", ""},
	{"change", engine.Delete, "metadata", ""},
}

func (w *accessWorld) tried() map[string]bool {
	allowed := map[string]bool{}
	for name, logIn := range w.callers {
		caller := logIn()
		for _, secret := range w.secrets {
			environment := who(w.Stage, "secret/"+secret).Environment
			for _, a := range attempts {
				if _, err := caller.Try(a.verb, "secret/"+a.endpoint+"/"+secret, a.input); fault.Is(err, fault.Denied) {
					continue
				}
				if allowed[name+" "+a.kind+" secret/"+secret] = true; a.verb == engine.Delete {
					w.Secret(secret, "team", environment)
				}
			}
		}
	}
	return allowed
}

func TestWhoEqualsTryingEveryIdentity(t *testing.T) {
	t.Parallel()
	seed := testsize.Seed(t)
	for round := range testsize.Rounds(40, 4) {
		t.Run(fmt.Sprint(round), func(t *testing.T) {
			w := newAccessWorld(t, seed+uint64(round))
			byWho, byWhat := w.reported()
			tried := w.tried()
			for command, reported := range map[string]map[string]bool{"who": byWho, "what": byWhat} {
				got, want := slices.Sorted(maps.Keys(reported)), slices.Sorted(maps.Keys(tried))
				if !slices.Equal(got, want) {
					t.Errorf("%s misses %q and invents %q", command, access.Difference(want, got), access.Difference(got, want))
				}
			}
			t.Logf("%d of %d are allowed", len(tried), 2*len(w.callers)*len(w.secrets))
		})
	}
}
