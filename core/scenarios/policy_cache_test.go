package scenarios_test

import (
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/policy"
	"github.com/conclave-secrets/conclave/engine"
)

func TestAnACLIsRebuiltOnlyForItsOwnPolicies(t *testing.T) {
	t.Parallel()
	const rules = `path "secret/data/a" { capabilities = ["read"] }`
	s, policies := scenario.New(t).Unseal(), new(access.Policies)
	var last *policy.ACL
	want := func(after string, isRebuilt bool, absent ...string) {
		t.Helper()
		v, _ := s.Services.Host.View()
		acl, err := policies.ACL(v, &access.Caller{Policies: []string{"first", "second"}}, nil)
		if err != nil {
			t.Fatal(err)
		}
		if (acl != last) != isRebuilt || !slices.Equal(acl.Absent, absent) {
			t.Errorf("after %s: rebuilt is %v, and the absent policies are %q", after, acl != last, acl.Absent)
		}
		last = acl
	}
	s.Policy("first", rules)
	want("the first policy", true, "second")
	s.Policy("unrelated", rules)
	want("an unrelated policy", false, "second")
	s.Policy("second", rules)
	want("the second policy", true)
	s.Policy("first", `path "secret/data/a" { capabilities = ["deny"] }`)
	want("a change", true)
	s.Op(engine.Delete, "sys/policies/acl/first", "")
	want("a deletion", true, "first")
}
