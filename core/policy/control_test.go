package policy

import (
	"strings"
	"testing"
)

func TestControlGroups(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		`path "a" {
			control_group = {
				ttl = "4h"
				controlled_capabilities = ["delete"]
				factor "leads" { identity { group_names = ["leads"] approvals = 2 } }
				factor "admins" { controlled_capabilities = ["write", "delete"] identity { group_ids = ["1"] approvals = 1 } }
			}
			capabilities = ["read", "update", "delete"]
		}
		path "a" { capabilities = ["delete"] }`,
		`{"path": {"a": {"capabilities": ["read", "update", "delete"], "control_group": [{"ttl": 14400, "factor": [
			{"leads": {"controlled_capabilities": ["delete"], "identity": {"group_names": ["leads"], "approvals": "2"}}},
			{"admins": [{"controlled_capabilities": ["update", "delete"], "identity": [{"group_ids": ["1"], "approvals": 1}]}]}]}]}}}`,
	} {
		p, err := Parse("p", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		acl := New([]*Policy{p}, nil)
		for c, want := range map[Capability]string{Read: "", Update: "1 of the group 1", Delete: "2 of the group leads, and 1 of the group 1"} {
			q := &Question{Path: "a", Capability: c}
			if got := describeFactors(acl.Controls(q)); got != want || acl.Decide(q).Allowed != (want == "") || !strings.HasSuffix(acl.Explain(q), want) {
				t.Errorf("%s: got %q, want %q; %s", c, got, want, acl.Explain(q))
			}
		}
	}
}

func TestInvalidControlGroups(t *testing.T) {
	t.Parallel()
	for factor, want := range map[string]string{
		`identity { group_names = ["a"] }`:                             "1 to 16 approvals",
		`identity { group_name = ["a"] approvals = 1 }`:                `unknown key "group_name"`,
		`identity { group_names = ["a"] approvals = 2 approvals = 1 }`: "set twice",
		`identity { self_authorization = true }`:                       "never approve their own",
		`controlled_capabilities = ["list"]`:                           "not among the capabilities",
	} {
		_, err := Parse("p", []byte(`path "a" { capabilities = ["read"] control_group { factor "f" { `+factor+` } } }`))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", factor, err, want)
		}
	}
}
