package core_test

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Who belongs to an external group is on record an hour late. An external group without members on
// record counted as one that concerns nobody, so that it took no sudo to delete one that forbids.
func TestExternalGroupsConcernWhoIsNotOnRecord(t *testing.T) {
	t.Parallel()
	s := people(t)
	s.policy("no-pay", `path "secret/data/dev/pay" { capabilities = ["deny"] }`)
	s.policy("desk", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list"] }`)
	desk, _ := s.login("staff", `{"name": "desk", "policies": "desk"}`)
	inner := s.op(engine.Write, "identity/group/name/agency", `{"type": "external"}`).text("id")
	outer := s.op(engine.Write, "identity/group/name/contractors", `{"policies": "no-pay", "member_group_ids": "`+inner+`"}`).text("id")
	direct := s.op(engine.Write, "identity/group/name/interns", `{"type": "external", "policies": "no-pay"}`).text("id")
	alias := map[string]string{}
	for name, group := range map[string]string{"agency": inner, "interns": direct} {
		input := `{"name": "` + name + `", "mount_accessor": "` + s.accessor("staff") + `", "canonical_id": "` + group + `"}`
		alias[name] = s.op(engine.Write, "identity/group-alias", input).text("id")
	}
	spare := s.op(engine.Write, "identity/group/name/spare", `{"type": "external"}`).text("id")

	s.login("staff", `{"name": "carl"}`)
	s.node.clock = s.node.clock.Add(time.Minute)
	one, _ := s.login("staff", `{"name": "carl", "policies": "dev", "member_group_ids": "agency"}`)
	two, _ := s.login("staff", `{"name": "carl", "policies": "dev", "member_group_ids": "interns"}`)
	for _, group := range []string{inner, direct} {
		if members := s.op(engine.Read, "identity/group/id/"+group, "").list("member_entity_ids"); len(members) > 0 {
			t.Fatalf("%v are on record, and the test is about those who are not", members)
		}
	}
	for _, try := range []struct {
		verb        engine.Verb
		path, input string
	}{
		{engine.Delete, "identity/group/id/" + direct, ""},
		{engine.Delete, "identity/group/name/interns", ""},
		{engine.Write, "identity/group/id/" + direct, `{"policies": ""}`},
		{engine.Write, "identity/group-alias/id/" + alias["interns"], `{"name": "others"}`},
		{engine.Write, "identity/group-alias/id/" + alias["interns"], `{"canonical_id": "` + spare + `"}`},
		{engine.Delete, "identity/group-alias/id/" + alias["interns"], ""},
		{engine.Delete, "identity/group/id/" + inner, ""},
		{engine.Delete, "identity/group-alias/id/" + alias["agency"], ""},
		{engine.Write, "identity/group/id/" + outer, `{"member_group_ids": ""}`},
		{engine.Delete, "identity/group/id/" + outer, ""},
	} {
		if _, err := s.as(desk, try.verb, try.path, try.input); !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s %s: %v", try.verb, try.path, try.input, err)
		}
		if s.reads(one, "dev/pay") || s.reads(two, "dev/pay") {
			t.Fatalf("after %s %s %s carl reads what his groups forbid", try.verb, try.path, try.input)
		}
	}
	if _, err := s.as(desk, engine.Write, "identity/group/id/"+direct, `{"type": "internal"}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("the group has another type: %v", err)
	}
	if _, err := s.as(desk, engine.Delete, "identity/group/id/"+spare, ""); err != nil {
		t.Errorf("a group without an alias concerns nobody, and stays: %v", err)
	}
}

// One mark told of the last change in any namespace. So a change of a group, policy or mount in one
// made all others work out their groups and callers anew, before anybody there was answered.
func TestNamespacesLeaveEachOtherAlone(t *testing.T) {
	t.Parallel()
	s := people(t)
	team := s.tenant("team")
	s.op(engine.Write, "identity/group/name/all", `{"policies": "dev"}`)
	token, _ := s.login("staff", `{"name": "alice", "policies": "dev"}`)
	s.reads(token, "dev/x")
	groups, alice := s.core.Known("", token)

	team.op(engine.Write, "identity/group/name/x", `{"metadata": {"n": "1"}}`)
	team.policy("x", `path "x" { capabilities = ["read"] }`)
	team.op(engine.Write, "sys/auth/robots", `{"type": "robots"}`)
	if g, a := s.core.Known("", token); g != groups || a != alice {
		t.Errorf("a change in another namespace: groups are worked out anew: %v, callers: %v", g != groups, a != alice)
	}
	s.op(engine.Write, "identity/group/name/all", `{"metadata": {"n": "1"}}`)
	if g, a := s.core.Known("", token); g == groups || a == alice {
		t.Error("a change in the same namespace goes unnoticed")
	}
}
