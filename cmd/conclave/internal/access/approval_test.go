package access

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Every identity after the first was shown as a creator, including the digests of names.
func TestRequesterShowsOnlyRealCreators(t *testing.T) {
	a := &conclavev1.Actor{Name: "alice", Identities: []string{"entity:a", "entity:merged", "name:2bd8", "creator:entity:b"}}
	if got := actorText(a); got != "alice (entity:a, created by entity:b)" {
		t.Error(got)
	}
}
