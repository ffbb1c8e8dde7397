package engines

import (
	"io"
	"testing"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/phrase"
)

// A large revocation failed after the 45 seconds that a node waits, although it made progress.
func TestBulkRevocationContinuesWithProgress(t *testing.T) {
	t.Parallel()
	c := new(cobra.Command)
	c.SetErr(io.Discard)
	left := func(n string) error {
		return &client.Error{Reason: client.ErrPrecondition, Message: n + phrase.LeasesEnding + ", and so on"}
	}
	for name, results := range map[string][]error{
		"progress":      {left("900"), left("400"), nil},
		"no progress":   {left("900"), left("400"), left("400")},
		"another error": {&client.Error{Reason: client.ErrPrecondition, Message: "the mount is locked"}},
	} {
		requests := 0
		err := whileLeasesEnd(c, func() error { requests++; return results[requests-1] })
		if requests != len(results) || err != results[len(results)-1] {
			t.Errorf("%s: %v after %d requests", name, err, requests)
		}
	}
}
