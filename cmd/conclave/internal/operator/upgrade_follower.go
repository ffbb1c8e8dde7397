package operator

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/upgrade"
)

// followerWarnings compares the other cluster of a pair with the storage format of this binary.
func followerWarnings(c *cobra.Command, cluster *client.Client) []string {
	status := new(conclavev1.ReplicationStatus)
	if err := cli.Call(c, "read", "sys/dr/status", nil, status); err != nil {
		if isPrimary(c.Context(), cluster) {
			return []string{fmt.Sprintf("the follower cluster was not checked: %v", err)}
		}
		return nil
	}
	if warning := upgrade.FollowerWarning(status); warning != "" {
		return []string{cli.Printable(warning)}
	}
	return nil
}

// isPrimary uses a route that requires no permission.
func isPrimary(ctx context.Context, cluster *client.Client) bool {
	var status struct {
		DR struct {
			Mode string `json:"mode"`
		} `json:"dr"`
	}
	err := cli.Request(ctx, cluster, "read", "sys/replication/status", nil, &status)
	return err == nil && status.DR.Mode == "primary"
}
