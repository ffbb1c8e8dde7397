package policy

import "testing"

// A token stays restricted by a policy that it has lost, in each spelling.
func TestLostPolicyRestrictsSynonyms(t *testing.T) {
	wide, _ := Parse("wide", []byte(`path "aws/*" { capabilities = ["read"] }`))
	lost, _ := Parse("lost", []byte(`path "aws/creds/admin" { capabilities = ["deny"] }`))
	acl := New([]*Policy{wide}, nil).Within(New([]*Policy{wide, lost}, nil))
	own, synonym := &Question{Path: "aws/sts/admin", Capability: Read}, &Question{Path: "aws/creds/admin", Capability: Read}
	if acl.SharesRule(own, synonym) || acl.Excepts(own, synonym) || !acl.Restricts(synonym, own) {
		t.Error("the deny of the lost policy does not apply")
	}
}
