package operator

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// A survivor that has restarted is sealed, and its status advised only an unsealing that cannot
// succeed without a leader.
func TestStatusOfSealedNodeWithoutLeaderNamesRecover(t *testing.T) {
	t.Parallel()
	for _, leaderless := range []bool{false, true} {
		status := &conclavev1.StatusResponse{Initialized: true, Sealed: true, Threshold: 3, Leaderless: leaderless}
		if text := statusFacts(new(cobra.Command), status, "").String(); strings.Contains(text, "operator recover") != leaderless {
			t.Errorf("without a leader: %v; the status is\n%s", leaderless, text)
		}
	}
}
