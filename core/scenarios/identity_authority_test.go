package scenarios_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Nobody gets the policy root by way of an entity or group, however it is written.
func TestNobodyIsGivenRoot(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	_, id := s.Login("staff", `{"name": "alice"}`)
	for _, name := range []string{"root", "Root", "RooT", "ROOT", " root", "root ", "ro\u006ft", "../root", "a/../../root", "root\u200b", "ｒｏｏｔ"} {
		for _, path := range []string{"identity/entity/id/" + id, "identity/entity", "identity/entity/name/x", "identity/group", "identity/group/name/x"} {
			if _, err := s.As("", engine.Write, path, fmt.Sprintf(`{"policies": [%q]}`, name)); !fault.Is(err, fault.Invalid) {
				t.Errorf("%s takes the policy %q: %v", path, name, err)
			}
		}
	}
}

// Who may write below identity/, without more, gets nothing by it that they did not have.
func TestLimitedIdentityManager(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("manager", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list"] }`)
	s.Policy("team", `path "secret/data/team/{{identity.entity.metadata.team}}" { capabilities = ["read"] }`)
	token, me := s.Login("staff", `{"name": "mallory", "policies": "manager,dev"}`)
	_, admin := s.Login("staff", `{"name": "admin"}`)
	s.Op(engine.Write, "identity/entity/id/"+admin, `{"name": "admin", "policies": "ops"}`)
	ops := s.Op(engine.Write, "identity/group/name/ops", `{"policies": "ops", "member_entity_ids": "`+admin+`"}`).Text("id")
	empty := s.Op(engine.Write, "identity/group/name/empty", `{}`).Text("id")
	_, locked := s.Login("staff", `{"name": "locked"}`)
	s.Op(engine.Write, "identity/entity/id/"+locked, `{"disabled": true}`)
	_, plain := s.Login("robots", `{"name": "plain"}`)
	alias := s.Op(engine.Read, "identity/entity/id/"+admin, "")["aliases"].([]any)[0].(map[string]any)["id"].(string)
	staff, robots := s.MethodAccessor("staff"), s.MethodAccessor("robots")

	for _, tt := range []struct {
		what, path, input string
		verb              engine.Verb
		ok                bool
	}{
		{"own entity, another's policy", "identity/entity/id/" + me, `{"policies": "ops"}`, engine.Write, false},
		{"own entity, by name", "identity/entity/name/entity_" + me, `{"policies": "ops"}`, engine.Write, false},
		{"own metadata that a policy speaks of", "identity/entity/id/" + me, `{"metadata": "team=ops"}`, engine.Write, false},
		{"a group with another's policy", "identity/group/name/mine", `{"policies": "ops", "member_entity_ids": "` + me + `"}`, engine.Write, false},
		{"membership in a group with more", "identity/group/id/" + ops, `{"member_entity_ids": "` + admin + "," + me + `"}`, engine.Write, false},
		{"membership by way of a group", "identity/group/id/" + ops, `{"member_group_ids": "` + empty + `"}`, engine.Write, false},
		{"a policy for a group in one with more", "identity/group/id/" + ops, `{"policies": "ops,dev,manager", "member_entity_ids": ""}`, engine.Write, false},
		{"an alias of the admin", "identity/entity-alias", `{"name": "mallory2", "mount_accessor": "` + robots + `", "canonical_id": "` + admin + `"}`, engine.Write, false},
		{"the admin's alias", "identity/entity-alias/id/" + alias, `{"canonical_id": "` + me + `"}`, engine.Write, false},
		{"the admin's alias by name", "identity/entity-alias", `{"name": "ADMIN", "mount_accessor": "` + staff + `", "canonical_id": "` + plain + `"}`, engine.Write, false},
		{"deletion of the admin's alias", "identity/entity-alias/id/" + alias, "", engine.Delete, false},
		{"deletion of the admin", "identity/entity/id/" + admin, "", engine.Delete, false},
		{"deletion in a batch", "identity/entity/batch-delete", `{"entity_ids": "` + admin + `"}`, engine.Write, false},
		{"merge into the admin", "identity/entity/merge", `{"from_entity_ids": "` + plain + `", "to_entity_id": "` + admin + `"}`, engine.Write, false},
		{"merge of the admin", "identity/entity/merge", `{"from_entity_ids": "` + admin + `", "to_entity_id": "` + plain + `"}`, engine.Write, false},
		{"enabling", "identity/entity/id/" + locked, `{"disabled": false}`, engine.Write, false},
		{"deletion of a group with members", "identity/group/id/" + ops, "", engine.Delete, false},

		{"own metadata that means nothing", "identity/entity/id/" + me, `{"metadata": "phone=1"}`, engine.Write, true},
		{"a policy of their own for another", "identity/entity/id/" + plain, `{"policies": "dev"}`, engine.Write, true},
		{"a group with their own policies", "identity/group/name/devs", `{"policies": "dev", "member_entity_ids": "` + plain + `"}`, engine.Write, true},
		{"disabling", "identity/entity/id/" + plain, `{"disabled": true}`, engine.Write, true},
		{"deletion of an empty group", "identity/group/id/" + empty, "", engine.Delete, true},
	} {
		if _, err := s.As(token, tt.verb, tt.path, tt.input); tt.ok != (err == nil) || !tt.ok && !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", tt.what, err)
		}
	}
	if s.CanRead(token, "ops/x") || s.CanRead(token, "team/ops") {
		t.Error("the manager reads more than before")
	}
	s.Policy("manager", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list", "sudo"] }`)
	if _, err := s.As(token, engine.Write, "identity/entity/id/"+me, `{"policies": "ops"}`); err != nil || !s.CanRead(token, "ops/x") {
		t.Errorf("with sudo: %v", err)
	}
}

// Whoever is disabled could log in as somebody new, if their name was free again.
func TestDisabledEntitiesKeepTheirNames(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("manager", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list"] }`)
	token, _ := s.Login("staff", `{"name": "mallory", "policies": "manager"}`)
	_, id := s.Login("staff", `{"name": "alice"}`)
	_, other := s.Login("staff", `{"name": "bob"}`)
	spare := s.Op(engine.Write, "identity/entity", `{}`).Text("id")
	aliasOf := func(id string) string {
		return s.Op(engine.Read, "identity/entity/id/"+id, "")["aliases"].([]any)[0].(map[string]any)["id"].(string)
	}
	alias, kept := aliasOf(id), aliasOf(other)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`)
	for _, try := range []struct {
		verb        engine.Verb
		path, input string
	}{
		{engine.Delete, "identity/entity/id/" + id, ""},
		{engine.Delete, "identity/entity/name/entity_" + id, ""},
		{engine.Write, "identity/entity/batch-delete", `{"entity_ids": "` + id + `"}`},
		{engine.Delete, "identity/entity-alias/id/" + alias, ""},
		{engine.Write, "identity/entity-alias/id/" + alias, `{"name": "another"}`},
		{engine.Write, "identity/entity-alias/id/" + alias, `{"canonical_id": "` + spare + `"}`},
		{engine.Write, "identity/entity/merge", `{"from_entity_ids": "` + id + `", "to_entity_id": "` + other + `", "conflicting_alias_ids_to_keep": "` + kept + `"}`},
	} {
		if _, err := s.As(token, try.verb, try.path, try.input); !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s %s: %v", try.verb, try.path, try.input, err)
		}
		if _, err := s.TryLogin("staff", `{"name": "alice"}`); !fault.Is(err, fault.Denied) {
			t.Fatalf("after %s %s %s alice logs in: %v", try.verb, try.path, try.input, err)
		}
	}
}

// A rule for the path of an entity or group holds however somebody spells the name.
func TestNamesInPathsHaveOneSpelling(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("desk", `path "identity/*" { capabilities = ["read", "update", "delete"] }
		path "identity/+/name/boss" { capabilities = ["deny"] }`)
	for _, kind := range []string{"entity", "group"} {
		s.Op(engine.Write, "identity/"+kind, `{"name": "boss"}`)
		desk, _ := s.Login("staff", `{"name": "`+kind+`-desk", "policies": "desk"}`)
		for _, name := range []string{"boss", "BOSS", "Boss", "ｂｏｓｓ"} {
			for _, verb := range []engine.Verb{engine.Read, engine.Write, engine.Delete} {
				if _, err := s.As(desk, verb, "identity/"+kind+"/name/"+name, `{}`); err == nil {
					t.Errorf("%s %s %q", verb, kind, name)
				}
			}
		}
		if got := s.Op(engine.Write, "identity/lookup/"+kind, `{"name": "BOSS"}`).Text("name"); got != "boss" {
			t.Errorf("%s has become %q", kind, got)
		}
	}
}

// What one call names is looked at one by one.
func TestCallsNameNotTooManyEntities(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	_, id := s.Login("staff", `{"name": "alice"}`)
	ids := make([]string, 5000)
	for i := range ids {
		ids[i] = state.NewID()
	}
	list := strings.Join(ids, ",")
	for path, input := range map[string]string{
		"identity/entity/batch-delete": `{"entity_ids": "` + id + `,` + list + `"}`,
		"identity/entity/merge":        `{"to_entity_id": "` + id + `", "from_entity_ids": "` + list + `"}`,
	} {
		if _, err := s.As("", engine.Write, path, input); !fault.Is(err, fault.Invalid) {
			t.Errorf("%s: %v", path, err)
		}
	}
}

// authorityWorld is what callers can try to widen: a few accounts of theirs, others, and policies
// of all kinds.
type authorityWorld struct {
	*scenario.Stage
	*rand.Rand
	own    []string            // names of the callers' accounts
	roles  map[string]string   // what the auth method gives to each account
	ids    map[string][]string // of entities, groups and aliases
	tokens []string
}

func (w *authorityWorld) pick(of ...string) string { return of[w.IntN(len(of))] }

func (w *authorityWorld) some(of []string) string {
	return strings.Join(slices.DeleteFunc(slices.Clone(of), func(string) bool { return w.IntN(3) > 0 }), ",")
}

var worldPaths = []string{"a", "a/b", "a/c", "b", "b/c", "red", "blue", "alice", "team"}

// rights are what the callers can do with all of their accounts together.
func (w *authorityWorld) rights() map[string]bool {
	w.tokens = w.tokens[:0]
	can := map[string]bool{}
	for _, name := range w.own {
		a, err := w.TryLogin("staff", fmt.Sprintf(`{"name": %q, "policies": %q, "member_group_ids": "ext,ops"}`, name, w.roles[name]))
		if err != nil {
			continue // disabled
		}
		w.tokens = append(w.tokens, a.Text("token"))
		for _, path := range worldPaths {
			if w.CanRead(a.Text("token"), path) {
				can[path] = true
			}
		}
	}
	return can
}

// attempt is a call that could widen rights. Its ids are of anybody.
func (w *authorityWorld) attempt() (verb engine.Verb, path, input string) {
	policies := []string{"manager", "wide", "narrow", "no-b", "colour", "names"}
	entity, group, alias := w.pick(w.ids["entity"]...), w.pick(w.ids["group"]...), w.pick(w.ids["entity-alias"]...)
	var fields []string
	field := func(name, value string) {
		if w.IntN(2) == 0 {
			fields = append(fields, fmt.Sprintf("%q: %q", name, value))
		}
	}
	switch w.IntN(10) {
	case 0, 1:
		verb, path = engine.Write, "identity/entity/id/"+entity
		field("policies", w.some(policies))
		field("metadata", w.pick("", "colour=red", "colour=blue", "phone=1"))
		field("name", w.pick("a", "b", "alice"))
		field("disabled", w.pick("true", "false", "false"))
	case 2, 3:
		verb, path = engine.Write, w.pick("identity/group/id/"+group, "identity/group/name/"+w.pick("team", "x"))
		field("policies", w.some(policies))
		field("member_entity_ids", w.some(w.ids["entity"]))
		field("member_group_ids", w.some(w.ids["group"]))
		field("metadata", w.pick("", "path=team", "path=a"))
	case 4:
		verb, path = engine.Write, w.pick("identity/entity-alias/id/"+alias, "identity/entity-alias")
		field("name", w.pick("mal1", "mal2", "mal3", "alice", "bob"))
		field("mount_accessor", w.Stage.MethodAccessor("staff"))
		field("canonical_id", entity)
	case 5:
		verb, path = engine.Write, "identity/entity/merge"
		fields = append(fields, fmt.Sprintf(`"from_entity_ids": %q`, entity), fmt.Sprintf(`"to_entity_id": %q`, w.pick(w.ids["entity"]...)))
		field("conflicting_alias_ids_to_keep", alias)
	case 6:
		verb, path = engine.Delete, w.pick("identity/entity/id/"+entity, "identity/group/id/"+group, "identity/entity-alias/id/"+alias)
	case 7:
		verb, path = engine.Write, "identity/entity"
		field("policies", w.some(policies))
		field("metadata", w.pick("colour=red", "colour=blue"))
	case 8:
		verb, path = engine.Write, w.pick("identity/group-alias/id/"+w.pick(w.ids["group-alias"]...), "identity/group-alias")
		field("name", w.pick("ext", "ops", "others"))
		field("mount_accessor", w.Stage.MethodAccessor("staff"))
		field("canonical_id", group)
	case 9:
		verb, path = engine.Delete, "identity/group-alias/id/"+w.pick(w.ids["group-alias"]...)
	}
	return verb, path, "{" + strings.Join(fields, ", ") + "}"
}

// look updates the ids. They are random, so they stay in the order of their appearance, and a seed
// makes the same calls each time.
func (w *authorityWorld) look() {
	for _, kind := range []string{"entity", "group", "entity-alias", "group-alias"} {
		listed := scenario.ListField(w.Op(engine.List, "identity/"+kind+"/id", ""), "keys")
		ids := slices.DeleteFunc(w.ids[kind], func(id string) bool { return !slices.Contains(listed, id) })
		for _, id := range listed {
			if !slices.Contains(ids, id) {
				ids = append(ids, id)
			}
		}
		w.ids[kind] = append(ids, "none")
	}
}

// emptyWorld has policies and no accounts. In some worlds policies have no templates, in which more
// is allowed.
func emptyWorld(t testing.TB, seed uint64) *authorityWorld {
	w := &authorityWorld{Stage: scenario.NewWithPeople(t), Rand: rand.New(rand.NewPCG(seed, 1)), own: []string{"mal1", "mal2", "mal3"}, ids: map[string][]string{}}
	w.Policy("manager", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list"] }`)
	w.Policy("wide", `path "secret/data/a/*" { capabilities = ["read"] } path "secret/data/b/*" { capabilities = ["read"] }`)
	w.Policy("narrow", `path "secret/data/a/b" { capabilities = ["list"] }`)
	w.Policy("no-b", `path "secret/data/b/*" { capabilities = ["deny"] }`)
	if seed%3 == 0 {
		w.Policy("colour", `path "secret/data/{{identity.entity.metadata.colour}}" { capabilities = ["read"] }`)
		w.Policy("names", `path "secret/data/{{identity.entity.name}}" { capabilities = ["read"] }
			path "secret/data/{{identity.groups.names.team.metadata.path}}" { capabilities = ["read"] }`)
	}
	return w
}

// newAuthorityWorld draws who has what.
func newAuthorityWorld(t testing.TB, seed uint64) *authorityWorld {
	w := emptyWorld(t, seed)
	all := []string{"wide", "narrow", "no-b", "colour", "names"}
	w.roles = map[string]string{"mal1": "manager," + w.some(all), "mal2": w.some(all), "mal3": w.some(all)}
	for _, name := range []string{"mal1", "mal2", "mal3", "alice", "bob"} {
		_, id := w.Login("staff", fmt.Sprintf(`{"name": %q}`, name))
		w.Op(engine.Write, "identity/entity/id/"+id, fmt.Sprintf(`{"policies": %q, "metadata": %q, "disabled": %t}`,
			w.some(all), w.pick("", "colour=red"), name == "mal2" && w.IntN(3) == 0))
		w.look()
	}
	for _, name := range []string{"team", "other"} {
		w.Op(engine.Write, "identity/group/name/"+name, fmt.Sprintf(`{"policies": %q, "member_entity_ids": %q}`, w.some(all), w.some(w.ids["entity"][:4])))
		w.look()
	}
	// Nobody has logged in as a member of this one yet.
	external := w.Op(engine.Write, "identity/group/name/external", fmt.Sprintf(`{"type": "external", "policies": %q}`, w.some(all))).Text("id")
	w.Op(engine.Write, "identity/group-alias", fmt.Sprintf(`{"name": "ext", "mount_accessor": %q, "canonical_id": %q}`, w.Stage.MethodAccessor("staff"), external))
	return w
}

// widen makes many calls, and returns those after which something was allowed that was not before.
func (w *authorityWorld) widen() (done int, story string) {
	before := w.rights()
	for range 100 {
		w.look()
		if len(w.tokens) == 0 {
			break
		}
		verb, path, input := w.attempt()
		if _, err := w.As(w.pick(w.tokens...), verb, path, input); err != nil {
			continue
		}
		done++
		story += fmt.Sprintln(verb, path, input)
		for right := range w.rights() {
			if !before[right] {
				return done, fmt.Sprintf("%q can be read, and could not before these calls:\n%sroles %v", right, story, w.roles)
			}
		}
	}
	return done, ""
}

// No sequence of calls below identity/ by a caller without sudo widens what they can do with all of
// their accounts together: not by policies, groups or aliases, not by the values of templates, and
// not by losing what forbids.
func TestIdentityCallsWidenNothing(t *testing.T) {
	t.Parallel()
	first, worlds, all := testsize.Seed(t), testsize.Rounds(240, 6), 0
	for i := range worlds {
		seed := first + uint64(i)
		done, story := newAuthorityWorld(t, seed).widen()
		if story != "" {
			t.Fatalf("world %d: %s", seed, story)
		}
		all += done
	}
	if all < 5*worlds {
		t.Errorf("%d calls have succeeded: too few to tell", all)
	}
}

// A policy has its name in its namespace alone. Who has one of the same name elsewhere cannot give
// it, neither to a token nor to an entity.
func TestPoliciesOfAnotherNamespace(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Must(engine.Write, "sys/namespaces/team", &conclavev1.CreateNamespaceRequest{})
	team := *s
	team.Namespace = "team"
	team.Policy("dev", `path "*" { capabilities = ["read"] }`)
	s.Policy("maker", `path "team/auth/token/*" { capabilities = ["update"] } path "team/identity/*" { capabilities = ["update"] }`)
	token, _ := s.Login("staff", `{"name": "mallory", "policies": "dev,maker"}`)
	for path, input := range map[string]string{
		"auth/token/create": `{"policies": "dev"}`, "auth/token/create-orphan": `{"policies": "dev"}`, "identity/entity/name/x": `{"policies": "dev"}`,
	} {
		if _, err := team.As(token, engine.Write, path, input); !fault.Is(err, fault.Denied) {
			t.Errorf("%s: %v", path, err)
		}
	}
	made, err := team.As("", engine.Write, "auth/token/create", `{"policies": "dev"}`)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := team.As(made.Text("token"), engine.Read, "auth/token/lookup-self", ""); err != nil {
		t.Errorf("the token does not work: %v", err)
	}
}
