package core_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// answer is the JSON that a caller of any path gets.
type answer map[string]any

func (a answer) text(key string) string { s, _ := a[key].(string); return s }

func (a answer) list(key string) (all []string) {
	list, _ := a[key].([]any)
	for _, v := range list {
		all = append(all, v.(string))
	}
	return all
}

// as calls a path with JSON, by a token, or as the operator without one.
func (s *stage) as(token string, verb engine.Verb, path, input string) (answer, error) {
	r := s.request(verb, path, &conclavev1.CallRequest{Input: []byte(input)})
	if token != "" {
		r.Token, r.Certificate = token, nil
	}
	out, err := s.do(r)
	if err != nil {
		return nil, err
	}
	text, err := engine.Encode(out)
	if err != nil {
		s.Fatal(err)
	}
	a := answer{}
	return a, json.Unmarshal(text, &a)
}

// op is what the operator does, who may do everything.
func (s *stage) op(verb engine.Verb, path, input string) answer {
	s.Helper()
	a, err := s.as("", verb, path, input)
	if err != nil {
		s.Fatalf("%s %s: %v", verb, path, fault.Detail(err))
	}
	return a
}

// reads reports whether a token may read a secret, which need not be there.
func (s *stage) reads(token, path string) bool {
	_, err := s.as(token, engine.Read, "secret/data/"+path, "")
	switch {
	case err == nil, fault.Is(err, fault.NotFound):
		return true
	case !fault.Is(err, fault.Denied) && !fault.Is(err, fault.Unauthenticated):
		s.Fatalf("%s: %v", path, fault.Detail(err))
	}
	return false
}

// people is a stage with two auth methods, one of them for user names.
func people(t testing.TB) *stage {
	s := setUp(t, coretest.Directory("staff", true), coretest.Directory("robots", false)).unseal()
	s.op(engine.Write, "sys/auth/staff", `{"type": "staff"}`)
	s.op(engine.Write, "sys/auth/robots", `{"type": "robots"}`)
	s.policy("dev", `path "secret/data/dev/*" { capabilities = ["read"] }`)
	s.policy("ops", `path "secret/data/ops/*" { capabilities = ["read"] }`)
	return s
}

func (s *stage) accessor(method string) string {
	return s.op(engine.Read, "sys/auth/"+method, "").text("accessor")
}

func (s *stage) login(method, input string) (token, entity string) {
	s.Helper()
	a, err := s.tryLogin(method, input)
	if err != nil {
		s.Fatalf("%s: %v", input, fault.Detail(err))
	}
	return a.text("token"), a.text("entity_id")
}

func (s *stage) tryLogin(method, input string) (answer, error) {
	r := s.request(engine.Write, "auth/"+method+"/login", &conclavev1.LoginRequest{Input: []byte(input)})
	r.Certificate = nil
	out, err := s.do(r)
	if err != nil {
		return nil, err
	}
	l := out.(*conclavev1.LoginResponse)
	return answer{"token": l.Token, "entity_id": l.EntityId}, nil
}

func TestEntityIsMadeAtLogin(t *testing.T) {
	t.Parallel()
	s := people(t)
	_, alice := s.login("staff", `{"name": "alice", "metadata": {"team": "a"}}`)
	before := s.node.fsm.State().Len()
	for _, name := range []string{"alice", "Alice", "ALICE", "ａｌｉｃｅ"} {
		if _, id := s.login("staff", fmt.Sprintf(`{"name": %q, "metadata": {"team": "a"}}`, name)); id != alice {
			t.Errorf("%s is %s, and alice is %s", name, id, alice)
		}
	}
	if more := s.node.fsm.State().Len() - before; more != 4 {
		t.Errorf("four logins have left %d records, not a token each", more)
	}
	if _, err := s.tryLogin("staff", `{"name": "alice "}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("a name with a space at its end: %v", err)
	}
	_, robot := s.login("robots", `{"name": "alice"}`)
	_, other := s.login("robots", `{"name": "Alice"}`)
	if robot == alice || other == robot {
		t.Error("names of different methods, or that differ for their method, are one entity")
	}
	s.node.clock = s.node.clock.Add(2 * time.Hour)
	s.login("staff", `{"name": "alice", "metadata": {"team": "b"}}`)
	e := s.op(engine.Read, "identity/entity/id/"+alice, "")
	got := e["aliases"].([]any)[0].(map[string]any)
	if got["name"] != "alice" || got["mount_path"] != "auth/staff/" || got["metadata"].(map[string]any)["team"] != "b" {
		t.Errorf("the alias is %v", got)
	}
	if a := s.op(engine.Write, "identity/lookup/entity", `{"alias_name": "ALICE", "alias_mount_accessor": "`+s.accessor("staff")+`"}`); a.text("id") != alice {
		t.Errorf("found %v", a)
	}
}

// Two first logins of one caller at the same time must not make two entities.
func TestFirstLoginsAtOnce(t *testing.T) {
	t.Parallel()
	s := people(t)
	var first string
	s.node.before = func() { _, first = s.login("staff", `{"name": "alice"}`) }
	if _, second := s.login("staff", `{"name": "alice"}`); second != first {
		t.Errorf("alice is %s and %s", first, second)
	}
}

// What an entity and its groups are given counts for the tokens that it has already, and what is
// taken from them too.
func TestPoliciesOfEntityAndGroups(t *testing.T) {
	t.Parallel()
	s := people(t)
	token, id := s.login("staff", `{"name": "alice"}`)
	expect := func(when string, dev, ops bool) {
		t.Helper()
		if s.reads(token, "dev/x") != dev || s.reads(token, "ops/x") != ops {
			t.Errorf("%s: dev %t, ops %t", when, !dev, !ops)
		}
	}
	expect("at first", false, false)
	s.op(engine.Write, "identity/entity/id/"+id, `{"policies": ["dev"]}`)
	expect("with a policy", true, false)
	s.op(engine.Write, "identity/entity/id/"+id, `{"metadata": {"a": "b"}}`)
	expect("after another change", true, false)
	s.op(engine.Write, "identity/entity/id/"+id, `{"policies": []}`)
	expect("without the policy", false, false)

	inner := s.op(engine.Write, "identity/group", `{"name": "inner", "member_entity_ids": ["`+id+`"]}`).text("id")
	outer := s.op(engine.Write, "identity/group/name/outer", `{"policies": "ops", "member_group_ids": "`+inner+`"}`).text("id")
	expect("in a group of a group", false, true)
	e := s.op(engine.Read, "identity/entity/name/entity_"+id, "")
	if diff := cmp.Diff([][]string{{inner}, {outer}}, [][]string{e.list("direct_group_ids"), e.list("inherited_group_ids")}); diff != "" {
		t.Error(diff)
	}
	for _, in := range []string{`{"member_group_ids": "` + outer + `"}`, `{"member_group_ids": "` + inner + `"}`} {
		if _, err := s.as("", engine.Write, "identity/group/id/"+inner, in); !fault.Is(err, fault.Invalid) {
			t.Errorf("a group in itself: %v", err)
		}
	}
	s.op(engine.Write, "identity/group/id/"+inner, `{"member_entity_ids": ""}`)
	expect("out of the group", false, false)
	s.op(engine.Write, "identity/group/id/"+inner, `{"member_entity_ids": "`+id+`"}`)
	s.op(engine.Delete, "identity/group/id/"+inner, "")
	expect("without the group", false, false)
	if g := s.op(engine.Read, "identity/group/id/"+outer, ""); len(g.list("member_group_ids")) != 0 {
		t.Errorf("a deleted group is a member: %v", g)
	}
}

func TestExternalGroups(t *testing.T) {
	t.Parallel()
	s := people(t)
	group := s.op(engine.Write, "identity/group", `{"name": "Operations", "type": "external", "policies": "ops"}`).text("id")
	alias := s.op(engine.Write, "identity/group-alias", `{"name": "OPS", "mount_accessor": "`+s.accessor("staff")+`", "canonical_id": "`+group+`"}`).text("id")
	token, id := s.login("staff", `{"name": "alice", "member_group_ids": "staff,Ops"}`)
	if !s.reads(token, "ops/x") {
		t.Error("the group's policy does not count")
	}
	if g := s.op(engine.Read, "identity/group/name/Operations", ""); !cmp.Equal(g.list("member_entity_ids"), []string{id}) {
		t.Errorf("the members are %v", g.list("member_entity_ids"))
	}
	if _, err := s.as("", engine.Write, "identity/group/id/"+group, `{"member_entity_ids": "`+id+`"}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("an external group takes members: %v", err)
	}
	// What the method says holds for the tokens of that login, and for those made with them.
	without, _ := s.login("staff", `{"name": "alice"}`)
	if s.reads(without, "ops/x") || !s.reads(token, "ops/x") {
		t.Error("a login counts for the tokens of another")
	}
	s.policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	s.op(engine.Write, "identity/entity/id/"+id, `{"policies": "maker"}`)
	child, err := s.as(token, engine.Write, "auth/token/create", "")
	if err != nil || !s.reads(child.text("token"), "ops/x") {
		t.Errorf("a token made by a member is none: %v", err)
	}
	s.op(engine.Write, "identity/group-alias/id/"+alias, `{"name": "others"}`)
	if s.reads(token, "ops/x") {
		t.Error("the group stands for others now, and it still counts")
	}
	robot, _ := s.login("robots", `{"name": "alice", "member_group_ids": "others"}`)
	if s.reads(robot, "ops/x") {
		t.Error("another method vouches for the group")
	}
}

func TestTemplatesSpeakOfTheEntity(t *testing.T) {
	t.Parallel()
	s := people(t)
	s.policy("own", `
		path "secret/data/home/{{identity.entity.id}}" { capabilities = ["read"] }
		path "secret/data/name/{{identity.entity.name}}" { capabilities = ["read"] }
		path "secret/data/as/{{identity.entity.aliases.`+s.accessor("staff")+`.name}}" { capabilities = ["read"] }
		path "secret/data/team/{{identity.entity.aliases.`+s.accessor("staff")+`.metadata.team}}" { capabilities = ["read"] }
		path "secret/data/group/{{identity.groups.names.people.id}}" { capabilities = ["read"] }`)
	alice, id := s.login("staff", `{"name": "alice", "policies": "own", "metadata": {"team": "red"}}`)
	bob, _ := s.login("staff", `{"name": "bob", "policies": "own", "metadata": {"team": "blue,*"}}`)
	s.op(engine.Write, "identity/entity/id/"+id, `{"name": "Alice Example"}`)
	group := s.op(engine.Write, "identity/group/name/people", `{"member_entity_ids": "`+id+`"}`).text("id")
	for _, path := range []string{"home/" + id, "name/Alice Example", "as/alice", "team/red", "group/" + group} {
		if !s.reads(alice, path) || s.reads(bob, path) {
			t.Errorf("%s: alice %t, bob %t", path, s.reads(alice, path), s.reads(bob, path))
		}
	}
	if s.reads(bob, "team/blue") || s.reads(bob, "team/blue,x") {
		t.Error("metadata widens a rule")
	}
	// Several callers can share a name, such as the jobs of a repository. None has what was said of
	// another, and none says it of themselves.
	s.policy("maker", `path "auth/token/create" { capabilities = ["update"] }`)
	red, _ := s.login("staff", `{"name": "job", "policies": "own,maker", "metadata": {"team": "red"}}`)
	blue, _ := s.login("staff", `{"name": "job", "policies": "own,maker", "metadata": {"team": "blue"}}`)
	child, err := s.as(blue, engine.Write, "auth/token/create", `{"meta": {"team": "red"}}`)
	if err != nil {
		t.Fatal(err)
	}
	if !s.reads(red, "team/red") || s.reads(blue, "team/red") || s.reads(child.text("token"), "team/red") || !s.reads(child.text("token"), "team/blue") {
		t.Error("callers of one name have each other's metadata")
	}
}

func TestDisabledEntity(t *testing.T) {
	t.Parallel()
	s := people(t)
	token, id := s.login("staff", `{"name": "alice", "policies": "dev"}`)
	s.policy("write", `path "secret/*" { capabilities = ["create", "update", "read"] } path "auth/token/create" { capabilities = ["update"] }`)
	s.op(engine.Write, "identity/entity/id/"+id, `{"policies": "write"}`)
	child, err := s.as(token, engine.Write, "auth/token/create", "")
	if err != nil {
		t.Fatal(err)
	}
	// A write that was computed before must not be committed after.
	s.node.before = func() { s.op(engine.Write, "identity/entity/id/"+id, `{"disabled": true}`) }
	r := s.request(engine.Write, "secret/data/x", put("x", "v"))
	r.Token, r.Certificate = token, nil
	if _, err := s.do(r); !fault.Is(err, fault.Denied) {
		t.Errorf("the write of a disabled entity: %v", err)
	}
	if s.reads(token, "dev/x") || s.reads(child.text("token"), "dev/x") {
		t.Error("a token of a disabled entity reads")
	}
	if _, err := s.tryLogin("staff", `{"name": "alice"}`); !fault.Is(err, fault.Denied) {
		t.Errorf("a disabled entity logs in: %v", err)
	}
	s.op(engine.Write, "identity/entity/id/"+id, `{"disabled": false}`)
	if !s.reads(token, "dev/x") {
		t.Error("the entity is enabled and its token does not work")
	}
	s.op(engine.Write, "identity/entity/batch-delete", `{"entity_ids": "`+id+`,000000000000000000000000"}`)
	if s.reads(token, "dev/x") || s.reads(child.text("token"), "dev/x") {
		t.Error("a token of a deleted entity reads")
	}
	if _, again := s.login("staff", `{"name": "alice"}`); again == id {
		t.Error("a deleted entity is back")
	}
}

func TestMerge(t *testing.T) {
	t.Parallel()
	s := people(t)
	staff, alice := s.login("staff", `{"name": "alice"}`)
	robot, ci := s.login("robots", `{"name": "ci"}`)
	_, bob := s.login("staff", `{"name": "bob"}`)
	s.op(engine.Write, "identity/entity/id/"+alice, `{"policies": "dev"}`)
	s.op(engine.Write, "identity/group/name/ops", `{"policies": "ops", "member_entity_ids": "`+ci+`"}`)
	s.op(engine.Write, "identity/entity/merge", `{"from_entity_ids": "`+ci+`", "to_entity_id": "`+alice+`"}`)
	for _, token := range []string{staff, robot} {
		if !s.reads(token, "dev/x") || !s.reads(token, "ops/x") {
			t.Error("a token has not the policies of both")
		}
	}
	if _, id := s.login("robots", `{"name": "ci"}`); id != alice {
		t.Error("the alias has not moved")
	}
	if g := s.op(engine.Read, "identity/group/name/ops", ""); !cmp.Equal(g.list("member_entity_ids"), []string{alice}) {
		t.Errorf("the members are %v", g.list("member_entity_ids"))
	}
	if e := s.op(engine.Read, "identity/entity/id/"+ci, ""); e.text("id") != alice {
		t.Errorf("the old id finds %v", e)
	}

	merge := `{"from_entity_ids": "` + alice + `", "to_entity_id": "` + bob + `"`
	if _, err := s.as("", engine.Write, "identity/entity/merge", merge+"}"); !fault.Is(err, fault.Precondition) {
		t.Errorf("two aliases of one method: %v", err)
	}
	e := s.op(engine.Write, "identity/lookup/entity", `{"alias_name": "bob", "alias_mount_accessor": "`+s.accessor("staff")+`"}`)
	keep := e["aliases"].([]any)[0].(map[string]any)["id"].(string)
	s.op(engine.Write, "identity/entity/merge", merge+`, "conflicting_alias_ids_to_keep": "`+keep+`"}`)
	for _, token := range []string{staff, robot} {
		if !s.reads(token, "dev/x") || !s.reads(token, "ops/x") {
			t.Error("a token is lost when its entity is merged again")
		}
	}
	if _, id := s.login("staff", `{"name": "alice"}`); id == bob || id == alice {
		t.Error("a name that was not kept is still somebody")
	}
	s.op(engine.Delete, "identity/entity/id/"+bob, "")
	if s.reads(staff, "dev/x") || s.reads(robot, "ops/x") {
		t.Error("tokens of a deleted entity work")
	}
}

// Logins, changes of groups and calls come at once, and everybody ends up with what they were
// given.
func TestManyPeopleAtOnce(t *testing.T) {
	t.Parallel()
	s := people(t)
	const many = 12
	tokens, ids := make([]string, many), make([]string, many)
	var wg sync.WaitGroup
	for i := range many {
		wg.Go(func() {
			for range 2 {
				tokens[i], ids[i] = s.login("staff", fmt.Sprintf(`{"name": "user%d"}`, i))
			}
			s.op(engine.Write, fmt.Sprintf("identity/group/name/g%d", i), `{"policies": "dev", "member_entity_ids": "`+ids[i]+`"}`)
			if !s.reads(tokens[i], "dev/x") || s.reads(tokens[i], "ops/x") {
				t.Errorf("user%d has not what their group gives", i)
			}
		})
	}
	wg.Wait()
	if n := len(s.op(engine.List, "identity/group/name", "").list("keys")); n != many {
		t.Errorf("there are %d groups", n)
	}
	if n := len(s.op(engine.List, "identity/entity/id", `{"limit": 5}`).list("keys")); n != 5 {
		t.Errorf("a page has %d entities", n)
	}
}

// Whoever looks for what a person did finds it by one id, whichever tokens they had.
func TestEntityOnRecord(t *testing.T) {
	t.Parallel()
	s := people(t)
	first, id := s.login("staff", `{"name": "alice"}`)
	second, _ := s.login("staff", `{"name": "alice"}`)
	s.reads(first, "x")
	s.reads(second, "x")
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
