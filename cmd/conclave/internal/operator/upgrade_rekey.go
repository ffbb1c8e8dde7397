package operator

import (
	"context"
	"fmt"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// findUnverifiedShares finds a namespace whose holders have not shown the shares of a rekey. For
// the cluster's shares, the alarm "rekey" fails the check.
func findUnverifiedShares(ctx context.Context, s *stepSearch) {
	if s.namespace == "" {
		return
	}
	var v ceremonyView
	if err := cli.Request(ctx, s.cluster, "read", "sys/rekey/verify", nil, &v); err != nil {
		s.addFailure("the key shares", err)
	}
	if v.Started {
		s.add("the key shares", fmt.Sprintf("%d of %d new shares are verified; if they are lost, the previous holders must authorize another rekey", v.Progress, v.Required),
			"conclave operator rekey verify")
		s.steps[len(s.steps)-1].isRequired = true
	}
}
