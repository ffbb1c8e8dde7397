package operator

import (
	"context"
	"fmt"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// findUnverifiedShares finds a rekey whose holders have not shown their new shares. The alarm
// "rekey" omits namespaces, and comes up to a second late.
func findUnverifiedShares(ctx context.Context, s *stepSearch) {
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
