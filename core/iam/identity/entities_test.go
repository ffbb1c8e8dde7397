package identity

import (
	"slices"
	"testing"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
)

// What is stored may be older than the rules for it.
func TestPoliciesThatNobodyCanGive(t *testing.T) {
	e := &Entity{EntityRecord: &peerv1.EntityRecord{Policies: []string{"root", "RooT", " root", "../root", "dev"}}}
	e.groups = []*group{{GroupRecord: &peerv1.GroupRecord{Policies: []string{"root", "ops", "dev"}}}}
	if got := e.AllPolicies(); !slices.Equal(got, []string{"dev", "ops"}) {
		t.Errorf("an entity has the policies %q", got)
	}
}
