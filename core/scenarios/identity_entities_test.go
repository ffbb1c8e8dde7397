package scenarios_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestEntityIsMadeAtLogin(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	_, alice := s.Login("staff", `{"name": "alice", "metadata": {"team": "a"}}`)
	before := s.Node.FSM.State().Len()
	for _, name := range []string{"alice", "Alice", "ALICE", "ａｌｉｃｅ"} {
		if _, id := s.Login("staff", fmt.Sprintf(`{"name": %q, "metadata": {"team": "a"}}`, name)); id != alice {
			t.Errorf("%s is %s, and alice is %s", name, id, alice)
		}
	}
	if more := s.Node.FSM.State().Len() - before; more != 4 {
		t.Errorf("four logins have left %d records, not a token each", more)
	}
	if _, err := s.TryLogin("staff", `{"name": "alice "}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("a name with a space at its end: %v", err)
	}
	_, robot := s.Login("robots", `{"name": "alice"}`)
	_, other := s.Login("robots", `{"name": "Alice"}`)
	if robot == alice || other == robot {
		t.Error("names of different methods, or that differ for their method, are one entity")
	}
	s.Node.Clock = s.Node.Clock.Add(2 * time.Hour)
	s.Login("staff", `{"name": "alice", "metadata": {"team": "b"}}`)
	e := s.Op(engine.Read, "identity/entity/id/"+alice, "")
	got := e["aliases"].([]any)[0].(map[string]any)
	if got["name"] != "alice" || got["mount_path"] != "auth/staff/" || got["metadata"].(map[string]any)["team"] != "b" {
		t.Errorf("the alias is %v", got)
	}
	if a := s.Op(engine.Write, "identity/lookup/entity", `{"alias_name": "ALICE", "alias_mount_accessor": "`+s.MethodAccessor("staff")+`"}`); a.Text("id") != alice {
		t.Errorf("found %v", a)
	}
}

// Two first logins of one caller at the same time must not make two entities.
func TestFirstLoginsAtOnce(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	var first string
	s.Node.BeforeCommit = func() { _, first = s.Login("staff", `{"name": "alice"}`) }
	if _, second := s.Login("staff", `{"name": "alice"}`); second != first {
		t.Errorf("alice is %s and %s", first, second)
	}
}

// What an entity and its groups are given counts for the tokens that it has already, and what is
// taken from them too.
func TestPoliciesOfEntityAndGroups(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	token, id := s.Login("staff", `{"name": "alice"}`)
	expect := func(when string, dev, ops bool) {
		t.Helper()
		if s.CanRead(token, "dev/x") != dev || s.CanRead(token, "ops/x") != ops {
			t.Errorf("%s: dev %t, ops %t", when, !dev, !ops)
		}
	}
	expect("at first", false, false)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"policies": ["dev"]}`)
	expect("with a policy", true, false)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"metadata": {"a": "b"}}`)
	expect("after another change", true, false)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"policies": []}`)
	expect("without the policy", false, false)

	inner := s.Op(engine.Write, "identity/group", `{"name": "inner", "member_entity_ids": ["`+id+`"]}`).Text("id")
	outer := s.Op(engine.Write, "identity/group/name/outer", `{"policies": "ops", "member_group_ids": "`+inner+`"}`).Text("id")
	expect("in a group of a group", false, true)
	e := s.Op(engine.Read, "identity/entity/name/entity_"+id, "")
	if diff := cmp.Diff([][]string{{inner}, {outer}}, [][]string{scenario.ListField(e, "direct_group_ids"), scenario.ListField(e, "inherited_group_ids")}); diff != "" {
		t.Error(diff)
	}
	for _, in := range []string{`{"member_group_ids": "` + outer + `"}`, `{"member_group_ids": "` + inner + `"}`} {
		if _, err := s.As("", engine.Write, "identity/group/id/"+inner, in); !fault.Is(err, fault.Invalid) {
			t.Errorf("a group in itself: %v", err)
		}
	}
	s.Op(engine.Write, "identity/group/id/"+inner, `{"member_entity_ids": ""}`)
	expect("out of the group", false, false)
	s.Op(engine.Write, "identity/group/id/"+inner, `{"member_entity_ids": "`+id+`"}`)
	s.Op(engine.Delete, "identity/group/id/"+inner, "")
	expect("without the group", false, false)
	if g := s.Op(engine.Read, "identity/group/id/"+outer, ""); len(scenario.ListField(g, "member_group_ids")) != 0 {
		t.Errorf("a deleted group is a member: %v", g)
	}
}

func TestExternalGroups(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	group := s.Op(engine.Write, "identity/group", `{"name": "Operations", "type": "external", "policies": "ops"}`).Text("id")
	alias := s.Op(engine.Write, "identity/group-alias", `{"name": "OPS", "mount_accessor": "`+s.MethodAccessor("staff")+`", "canonical_id": "`+group+`"}`).Text("id")
	token, id := s.Login("staff", `{"name": "alice", "member_group_ids": "staff,Ops"}`)
	if !s.CanRead(token, "ops/x") {
		t.Error("the group's policy does not count")
	}
	if g := s.Op(engine.Read, "identity/group/name/Operations", ""); !cmp.Equal(scenario.ListField(g, "member_entity_ids"), []string{id}) {
		t.Errorf("the members are %v", scenario.ListField(g, "member_entity_ids"))
	}
	if _, err := s.As("", engine.Write, "identity/group/id/"+group, `{"member_entity_ids": "`+id+`"}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("an external group takes members: %v", err)
	}
	// What the method says holds for the tokens of that login, and for those made with them.
	without, _ := s.Login("staff", `{"name": "alice"}`)
	if s.CanRead(without, "ops/x") || !s.CanRead(token, "ops/x") {
		t.Error("a login counts for the tokens of another")
	}
	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"policies": "maker"}`)
	child, err := s.As(token, engine.Write, "auth/token/create", "")
	if err != nil || !s.CanRead(child.Text("token"), "ops/x") {
		t.Errorf("a token made by a member is none: %v", err)
	}
	s.Op(engine.Write, "identity/group-alias/id/"+alias, `{"name": "others"}`)
	if s.CanRead(token, "ops/x") {
		t.Error("the group stands for others now, and it still counts")
	}
	robot, _ := s.Login("robots", `{"name": "alice", "member_group_ids": "others"}`)
	if s.CanRead(robot, "ops/x") {
		t.Error("another method vouches for the group")
	}
}

func TestTemplatesSpeakOfTheEntity(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("own", `
		path "secret/data/home/{{identity.entity.id}}" { capabilities = ["read"] }
		path "secret/data/name/{{identity.entity.name}}" { capabilities = ["read"] }
		path "secret/data/as/{{identity.entity.aliases.`+s.MethodAccessor("staff")+`.name}}" { capabilities = ["read"] }
		path "secret/data/team/{{identity.entity.aliases.`+s.MethodAccessor("staff")+`.metadata.team}}" { capabilities = ["read"] }
		path "secret/data/group/{{identity.groups.names.people.id}}" { capabilities = ["read"] }`)
	alice, id := s.Login("staff", `{"name": "alice", "policies": "own", "metadata": {"team": "red"}}`)
	bob, _ := s.Login("staff", `{"name": "bob", "policies": "own", "metadata": {"team": "blue,*"}}`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"name": "Alice Example"}`)
	group := s.Op(engine.Write, "identity/group/name/people", `{"member_entity_ids": "`+id+`"}`).Text("id")
	for _, path := range []string{"home/" + id, "name/Alice Example", "as/alice", "team/red", "group/" + group} {
		if !s.CanRead(alice, path) || s.CanRead(bob, path) {
			t.Errorf("%s: alice %t, bob %t", path, s.CanRead(alice, path), s.CanRead(bob, path))
		}
	}
	if s.CanRead(bob, "team/blue") || s.CanRead(bob, "team/blue,x") {
		t.Error("metadata widens a rule")
	}
	// Several callers can share a name, such as the jobs of a repository. None has what was said of
	// another, and none says it of themselves.
	s.Policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	red, _ := s.Login("staff", `{"name": "job", "policies": "own,maker", "metadata": {"team": "red"}}`)
	blue, _ := s.Login("staff", `{"name": "job", "policies": "own,maker", "metadata": {"team": "blue"}}`)
	child, err := s.As(blue, engine.Write, "auth/token/create", `{"meta": {"team": "red"}}`)
	if err != nil {
		t.Fatal(err)
	}
	if !s.CanRead(red, "team/red") || s.CanRead(blue, "team/red") || s.CanRead(child.Text("token"), "team/red") || !s.CanRead(child.Text("token"), "team/blue") {
		t.Error("callers of one name have each other's metadata")
	}
}

func TestDisabledEntity(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	token, id := s.Login("staff", `{"name": "alice", "policies": "dev"}`)
	s.Policy("write", `path "secret/*" { capabilities = ["create", "update", "read"] } path "auth/token/create" { capabilities = ["update"] }`)
	s.Op(engine.Write, "identity/entity/id/"+id, `{"policies": "write"}`)
	child, err := s.As(token, engine.Write, "auth/token/create", "")
	if err != nil {
		t.Fatal(err)
	}
	// A write that was computed before must not be committed after.
	s.Node.BeforeCommit = func() { s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`) }
	r := s.Request(engine.Write, "secret/data/x", scenario.Put("x", "v"))
	r.Token, r.Certificate = token, nil
	if _, err := s.Do(r); !fault.Is(err, fault.Denied) {
		t.Errorf("the write of a disabled entity: %v", err)
	}
	if s.CanRead(token, "dev/x") || s.CanRead(child.Text("token"), "dev/x") {
		t.Error("a token of a disabled entity reads")
	}
	if _, err := s.TryLogin("staff", `{"name": "alice"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("a disabled entity logs in: %v", err)
	}
	s.Op(engine.Write, "identity/entity/id/"+id, `{"disabled": false}`)
	if !s.CanRead(token, "dev/x") {
		t.Error("the entity is enabled and its token does not work")
	}
	s.Op(engine.Write, "identity/entity/batch-delete", `{"entity_ids": "`+id+`,000000000000000000000000"}`)
	if s.CanRead(token, "dev/x") || s.CanRead(child.Text("token"), "dev/x") {
		t.Error("a token of a deleted entity reads")
	}
	if _, again := s.Login("staff", `{"name": "alice"}`); again == id {
		t.Error("a deleted entity is back")
	}
}

func TestMerge(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	staff, alice := s.Login("staff", `{"name": "alice"}`)
	robot, ci := s.Login("robots", `{"name": "ci"}`)
	_, bob := s.Login("staff", `{"name": "bob"}`)
	s.Op(engine.Write, "identity/entity/id/"+alice, `{"policies": "dev"}`)
	s.Op(engine.Write, "identity/group/name/ops", `{"policies": "ops", "member_entity_ids": "`+ci+`"}`)
	s.Op(engine.Write, "identity/entity/merge", `{"from_entity_ids": "`+ci+`", "to_entity_id": "`+alice+`"}`)
	for _, token := range []string{staff, robot} {
		if !s.CanRead(token, "dev/x") || !s.CanRead(token, "ops/x") {
			t.Error("a token has not the policies of both")
		}
	}
	if _, id := s.Login("robots", `{"name": "ci"}`); id != alice {
		t.Error("the alias has not moved")
	}
	if g := s.Op(engine.Read, "identity/group/name/ops", ""); !cmp.Equal(scenario.ListField(g, "member_entity_ids"), []string{alice}) {
		t.Errorf("the members are %v", scenario.ListField(g, "member_entity_ids"))
	}
	if e := s.Op(engine.Read, "identity/entity/id/"+ci, ""); e.Text("id") != alice {
		t.Errorf("the old id finds %v", e)
	}

	merge := `{"from_entity_ids": "` + alice + `", "to_entity_id": "` + bob + `"`
	if _, err := s.As("", engine.Write, "identity/entity/merge", merge+"}"); !fault.Is(err, fault.Precondition) {
		t.Errorf("two aliases of one method: %v", err)
	}
	e := s.Op(engine.Write, "identity/lookup/entity", `{"alias_name": "bob", "alias_mount_accessor": "`+s.MethodAccessor("staff")+`"}`)
	keep := e["aliases"].([]any)[0].(map[string]any)["id"].(string)
	s.Op(engine.Write, "identity/entity/merge", merge+`, "conflicting_alias_ids_to_keep": "`+keep+`"}`)
	for _, token := range []string{staff, robot} {
		if !s.CanRead(token, "dev/x") || !s.CanRead(token, "ops/x") {
			t.Error("a token is lost when its entity is merged again")
		}
	}
	if _, id := s.Login("staff", `{"name": "alice"}`); id == bob || id == alice {
		t.Error("a name that was not kept is still somebody")
	}
	s.Op(engine.Delete, "identity/entity/id/"+bob, "")
	if s.CanRead(staff, "dev/x") || s.CanRead(robot, "ops/x") {
		t.Error("tokens of a deleted entity work")
	}
}

// Logins, changes of groups and calls come at once, and everybody ends up with what they were
// given.
func TestManyPeopleAtOnce(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	const many = 12
	tokens, ids := make([]string, many), make([]string, many)
	var wg sync.WaitGroup
	for i := range many {
		wg.Go(func() {
			for range 2 {
				tokens[i], ids[i] = s.Login("staff", fmt.Sprintf(`{"name": "user%d"}`, i))
			}
			s.Op(engine.Write, fmt.Sprintf("identity/group/name/g%d", i), `{"policies": "dev", "member_entity_ids": "`+ids[i]+`"}`)
			if !s.CanRead(tokens[i], "dev/x") || s.CanRead(tokens[i], "ops/x") {
				t.Errorf("user%d has not what their group gives", i)
			}
		})
	}
	wg.Wait()
	if n := len(scenario.ListField(s.Op(engine.List, "identity/group/name", ""), "keys")); n != many {
		t.Errorf("there are %d groups", n)
	}
	if n := len(scenario.ListField(s.Op(engine.List, "identity/entity/id", `{"limit": 5}`), "keys")); n != 5 {
		t.Errorf("a page has %d entities", n)
	}
}

// Whoever looks for what a person did finds it by one id, whichever tokens they had.
func TestEntityOnRecord(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	first, id := s.Login("staff", `{"name": "alice"}`)
	second, _ := s.Login("staff", `{"name": "alice"}`)
	s.CanRead(first, "x")
	s.CanRead(second, "x")
	found := 0
	_, err := audit.Read(s.AuditDir, func(r *audit.Record) error {
		if r.Path == "secret/data/x" && slices.ContainsFunc(r.Fields, func(f audit.Field) bool { return f.Name == "entity" && f.Value == id }) {
			found++
		}
		return nil
	})
	if err != nil || found != 2 {
		t.Errorf("%d of 2 calls are found: %v", found, err)
	}
}
