package engines

import (
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// The advice was the same for every engine, and most take no such write.
func TestNewMountsAdviseAWriteThatTheyTake(t *testing.T) {
	t.Parallel()
	for engine, want := range map[string]string{"kv": " Try `conclave kv put x/first key`.", "kv-v1": " Try `conclave write x/first key`.", "database": ""} {
		if got := firstWrite(&conclavev1.Mount{Path: "x", Type: engine}); got != want {
			t.Errorf("%s: %q", engine, got)
		}
	}
}
