package engines

import (
	"io"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

// A large revocation failed after the 45 seconds that a node waits, although it made progress.
func TestBulkRevocationContinuesWithProgress(t *testing.T) {
	t.Parallel()
	c := new(cobra.Command)
	c.SetErr(io.Discard)
	c.SetContext(t.Context())
	left := func(n string, waiting ...string) error {
		s, err := status.New(codes.FailedPrecondition, "").WithDetails(&conclavev1.Error{
			Reason: "precondition", Code: "leases_ending", Details: map[string]string{"remaining": n, "waiting": strings.Join(waiting, "")},
		})
		if err != nil {
			t.Fatal(err)
		}
		return client.FromStatus(s.Err())
	}
	for name, results := range map[string][]error{
		"progress":      {left("900"), left("400"), nil},
		"waiting":       {left("1"), left("1", "waiting for a replica"), nil},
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
