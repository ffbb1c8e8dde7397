//go:build accept && linux

package teamyear

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// sharing is the model of the sets of the team "shop", and of its services that include them.
type sharing struct {
	// values are by service or set, and then by variable. A set's KEY is a reference.
	values map[string]map[string]string
	// includes has the sets of each service in order, and tokens its valid service token.
	includes map[string][]string
	tokens   map[string]string
	deleted  map[string]bool
}

var sharedSets, includers = []string{"common", "extra"}, []string{"cart", "search"}

// reviewed is the service whose changes need approval from those who have the policy "reviewed".
const reviewed = "cart"

// writeUnderReview changes a set without approval, which must work unless it reaches that service.
func (y *year) writeUnderReview(set string) {
	token := y.Token(&conclavev1.CreateTokenRequest{Policies: []string{"reviewed"}, TtlSeconds: 60}).Token
	value, isGuarded := y.key().text, slices.Contains(y.sharing.includes[reviewed], set)
	verb, path, input := engine.Write, "sys/variables/shop/"+set+"/prod", fmt.Sprintf(`{"set": [{"name": "HOST", "value": %q}]}`, value)
	if y.random.IntN(2) == 0 {
		verb, path, input = engine.Patch, "secret/data/shop/"+set+"/prod/config", fmt.Sprintf(`{"data": {"HOST": %q}}`, value)
	}
	_, err := y.As(token, verb, path, input)
	y.expect(isGuarded == (err != nil) && (err == nil || strings.Contains(err.Error(), "requires approval")), "a write of %s under review: %v", set, err)
	if y.saw("set needs approval", isGuarded); err == nil {
		y.sharing.values[set]["HOST"] = value
	}
}

func (y *year) startSharing() {
	y.sharing = &sharing{map[string]map[string]string{}, map[string][]string{}, map[string]string{}, map[string]bool{}}
	y.Write("sys/teams/shop", `{"admins": "owner", "environments": ["dev", "prod"]}`)
	for _, name := range slices.Concat(sharedSets, includers) {
		y.as("owner").Write("sys/services/shop/"+name, `{"shared": %t}`, slices.Contains(sharedSets, name))
		y.sharing.values[name] = map[string]string{}
		y.shareValue(name, "OF_"+strings.ToUpper(name))
	}
	for _, name := range includers {
		y.replaceToken(name)
		y.as("owner").Write("sys/teams/shop/add-limited", `{"member": "of-%s", "role": "developer", "environments": "prod", "service": %[1]q}`, name)
	}
	y.as("owner").Write("sys/teams/shop/add", `{"member": "of-dev", "role": "developer", "environments": "dev"}`)
	y.Write("identity/group/name/shop-leads", `{}`)
	y.Policy("reviewed", `path "secret/data/shop/*" { capabilities = ["read", "update", "patch"] }
path "secret/data/shop/`+reviewed+`/prod/*" {
  capabilities = ["read", "update", "patch"]
  control_group = { factor "leads" { controlled_capabilities = ["write"]
    identity { group_names = ["shop-leads"]
      approvals = 1 } } }
}`)
}

func (y *year) shareValue(name, variable string) {
	value := y.key().text
	y.sharing.values[name][variable] = value
	isReference := variable == "KEY" && slices.Contains(sharedSets, name)
	if isReference {
		y.as("owner").Write("secret/data/shop/"+name+"/prod/key", `{"data": {"value": %q}}`, value)
		value = "${secret/shop/" + name + "/prod/key#value}"
	}
	y.as("owner").Write("sys/variables/shop/"+name+"/prod", `{"set": [{"name": %q, "value": %q, "reference": %t}], "grant": true}`, variable, value, isReference)
}

func (y *year) replaceToken(name string) {
	route, old := "sys/apps/shop/"+name+"/prod/tokens", y.sharing.tokens[name]
	if old != "" {
		y.as("owner").Op(engine.Delete, route+"/hosting", "")
		y.expect(!y.Served(old, "shop/"+name+"/prod/config"), "a revoked token of %s reads its variables", name)
	}
	created := y.as("owner").Must(engine.Write, route, &conclavev1.CreateServiceTokenRequest{Name: "hosting", TtlSeconds: 366 * 86400}).(*conclavev1.ServiceToken)
	y.sharing.tokens[name] = created.GetService()[strings.LastIndex(created.GetService(), ".")+1:]
}

// share makes some changes to the sets and their includers.
func (y *year) share() bool {
	if y.sharing == nil {
		y.startSharing()
	}
	for range 8 {
		y.changeSharing(pick(y, sharedSets), pick(y, includers))
		for _, name := range includers {
			y.compareSharing(name)
		}
	}
	return true
}

func (y *year) changeSharing(set, service string) {
	m, variable, owner := y.sharing, pick(y, []string{"KEY", "HOST"}), y.as("owner")
	switch action := y.random.IntN(7); {
	case m.deleted[set]:
		version := owner.Op(engine.Read, "secret/metadata/shop/"+set+"/prod/config", "")["current_version"]
		owner.Write("secret/undelete/shop/"+set+"/prod/config", `{"versions": [%v]}`, version)
		m.deleted[set] = false
	case action == 0:
		y.deleteSet(set)
	case action == 1:
		y.replaceToken(service)
	case action == 2:
		y.shareValue(pick(y, []string{set, set, service}), variable)
	case action == 3 && m.values[set][variable] != "":
		owner.Write("sys/variables/shop/"+set+"/prod", `{"unset": %q}`, variable)
		delete(m.values[set], variable)
	case action == 4 && slices.Contains(m.includes[service], set):
		owner.Write("sys/variables/shop/"+service+"/prod", `{"unset": "shop/%s"}`, set)
		m.includes[service] = slices.DeleteFunc(m.includes[service], func(name string) bool { return name == set })
	case !slices.Contains(m.includes[service], set):
		include := fmt.Sprintf(`{"include": "shop/%s", "grant": true}`, set)
		y.as("of-"+service).Rejects(engine.Write, "sys/variables/shop/"+service+"/prod", include, "must be able to read")
		owner.Write("sys/variables/shop/"+service+"/prod", "%s", include)
		m.includes[service] = append(m.includes[service], set)
	default:
		y.shareValue(set, variable)
	}
	if !m.deleted[set] {
		y.writeUnderReview(set)
	}
}

// deleteSet first deletes the variables of the services that include the set, because it must be
// rejected otherwise.
func (y *year) deleteSet(set string) {
	kv := y.sdk("owner").KV("secret")
	config := func(service string) string { return "shop/" + service + "/prod/config" }
	needing := slices.DeleteFunc(slices.Clone(includers), func(service string) bool { return !slices.Contains(y.sharing.includes[service], set) })
	for _, service := range needing {
		y.expect(kv.Delete(y.Context(), config(set)) != nil, "the set %s is deleted although %s includes it", set, service)
		y.ok(kv.Delete(y.Context(), config(service)))
	}
	y.ok(kv.Delete(y.Context(), config(set)))
	for _, service := range needing {
		y.ok(kv.Undelete(y.Context(), config(service)))
	}
	y.sharing.deleted[set] = true
}

func (y *year) compareSharing(service string) {
	m, want := y.sharing, map[string]string{}
	for _, set := range slices.Backward(m.includes[service]) {
		maps.Copy(want, m.values[set])
	}
	maps.Copy(want, m.values[service])
	starts := !slices.ContainsFunc(m.includes[service], func(set string) bool { return m.deleted[set] })
	y.saw("set supplies a variable", starts && len(want) > len(m.values[service]))
	y.saw("set is missing", !starts)
	y.tokens[service] = m.tokens[service]
	for _, who := range []string{service, "of-" + service} {
		config, err := y.sdk(who).KV("secret").Get(y.Context(), "shop/"+service+"/prod/config")
		y.ok(err)
		got, err := y.sdk(who).Resolve(y.Context(), config)
		y.expect((err == nil) == starts && (err != nil || maps.Equal(got, want)), "%s receives %v and the error %v, want %v", who, got, err, want)
		for _, set := range sharedSets {
			isIncluded := slices.Contains(m.includes[service], set)
			y.expect(isIncluded || !y.Served(y.token(who), "shop/"+set+"/prod/config"), "%s reads the set %s", who, set)
			y.expect(isIncluded && m.values[set]["KEY"] != "" || !y.Served(y.token(who), "shop/"+set+"/prod/key"), "%s reads the target of %s", who, set)
			y.expect(!y.Served(y.token("of-dev"), "shop/"+set+"/prod/config"), "a developer of dev reads the set %s in prod", set)
			_, err := y.as(who).As(y.token(who), engine.Write, "sys/variables/shop/"+set+"/prod", `{"set": [{"name": "HOST", "value": "mine"}]}`)
			y.expect(err != nil, "%s changes the set %s", who, set)
		}
	}
}
