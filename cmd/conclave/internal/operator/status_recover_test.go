package operator

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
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

func TestUnsealWithoutLeaderNamesRecoverOnce(t *testing.T) {
	t.Parallel()
	for message, want := range map[string]int{
		"the cluster has no leader":                                  1,
		"this node knows no leader; run 'conclave operator recover'": 1,
		"n1 cannot be reached":                                       0,
	} {
		err := withRecoverHint(&client.Error{Reason: client.ErrUnavailable, Message: message})
		if got := strings.Count(err.Error(), "operator recover"); got != want {
			t.Errorf("%q names the command %d times, want %d", err, got, want)
		}
	}
}
