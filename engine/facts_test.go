package engine_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

// A restriction shared the limits of other facts, so a restore could miss it.
func TestTruncatedFactsAreCounted(t *testing.T) {
	t.Parallel()
	var call engine.Call
	call.AuditList("members", slices.Repeat([]string{"member"}, 5000))
	for range 40 {
		call.Audit("a", "b")
	}
	long := strings.Repeat("k", 300)
	call.Restrict(long)
	for name, value := range map[string]string{"members_count": "5000", "omitted_details": "10", engine.FactRestriction: long} {
		if !slices.Contains(call.Facts, engine.Fact{Name: name, Value: value}) {
			t.Errorf("the fact %s is not %s", name, value)
		}
	}
}
