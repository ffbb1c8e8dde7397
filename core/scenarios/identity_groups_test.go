package scenarios_test

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Who belongs to an external group is on record an hour late. An external group without members on
// record counted as one that concerns nobody, so that it took no sudo to delete one that forbids.
func TestExternalGroupsConcernWhoIsNotOnRecord(t *testing.T) {
	t.Parallel()
	s := scenario.NewWithPeople(t)
	s.Policy("no-pay", `path "secret/data/dev/pay" { capabilities = ["deny"] }`)
	s.Policy("desk", `path "identity/*" { capabilities = ["create", "read", "update", "delete", "list"] }`)
	desk, _ := s.Login("staff", `{"name": "desk", "policies": "desk"}`)
	inner := s.Op(engine.Write, "identity/group/name/agency", `{"type": "external"}`).Text("id")
	outer := s.Op(engine.Write, "identity/group/name/contractors", `{"policies": "no-pay", "member_group_ids": "`+inner+`"}`).Text("id")
	direct := s.Op(engine.Write, "identity/group/name/interns", `{"type": "external", "policies": "no-pay"}`).Text("id")
	alias := map[string]string{}
	for name, group := range map[string]string{"agency": inner, "interns": direct} {
		input := `{"name": "` + name + `", "mount_accessor": "` + s.MethodAccessor("staff") + `", "canonical_id": "` + group + `"}`
		alias[name] = s.Op(engine.Write, "identity/group-alias", input).Text("id")
	}
	spare := s.Op(engine.Write, "identity/group/name/spare", `{"type": "external"}`).Text("id")

	s.Login("staff", `{"name": "carl"}`)
	s.Node.Clock = s.Node.Clock.Add(time.Minute)
	one, _ := s.Login("staff", `{"name": "carl", "policies": "dev", "member_group_ids": "agency"}`)
	two, _ := s.Login("staff", `{"name": "carl", "policies": "dev", "member_group_ids": "interns"}`)
	for _, group := range []string{inner, direct} {
		if members := scenario.ListField(s.Op(engine.Read, "identity/group/id/"+group, ""), "member_entity_ids"); len(members) > 0 {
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
		if _, err := s.As(desk, try.verb, try.path, try.input); !fault.Is(err, fault.Denied) {
			t.Errorf("%s %s %s: %v", try.verb, try.path, try.input, err)
		}
		if s.CanRead(one, "dev/pay") || s.CanRead(two, "dev/pay") {
			t.Fatalf("after %s %s %s carl reads what his groups forbid", try.verb, try.path, try.input)
		}
	}
	if _, err := s.As(desk, engine.Write, "identity/group/id/"+direct, `{"type": "internal"}`); !fault.Is(err, fault.Invalid) {
		t.Errorf("the group has another type: %v", err)
	}
	if _, err := s.As(desk, engine.Delete, "identity/group/id/"+spare, ""); err != nil {
		t.Errorf("a group without an alias concerns nobody, and stays: %v", err)
	}
}
