package operator

import (
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func operatorApproveMove() *cobra.Command {
	return &cobra.Command{
		Use: "approve-move NODE ADDRESS", Short: "Approve a node's move to a new address", Args: cli.Positional("NODE", "ADDRESS"), ValidArgsFunction: completeNode,
		Long: `Approve a node's move to a new address. Until then, the node stays sealed and
takes no part in the cluster, because it could be a copy of the node's disk.

ADDRESS is the new peer address, which "conclave operator status" shows. The
node must be running there, and no longer at its old address. It then receives
the root key, so approve only a move that you know of.

If the cluster is sealed or has no leader, use "conclave operator unseal".`,
		Example: "  conclave operator approve-move n3 10.0.0.7:8211",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			node, address := args[0], args[1]
			if err := cli.Call(c, "write", "sys/member-moves/"+node, map[string]string{"peer_address": address}, nil); err != nil {
				return err
			}
			if err := awaitServing(c, cluster, node); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"id": node, "peer_address": address}, cli.Linef("Approved the move of %s to %s. The node is serving.", node, address))
		}),
	}
}

func awaitServing(c *cobra.Command, cluster *client.Client, node string) error {
	cli.Spinner.Start("waiting for " + node)
	limit, _ := c.Flags().GetDuration("timeout")
	for end := time.Now().Add(limit); ; time.Sleep(100 * time.Millisecond) {
		members, err := listMembers(c, cluster)
		switch {
		case err != nil:
			return fmt.Errorf("approved the move of %s, but cannot tell whether it is serving: %w", node, err)
		case slices.ContainsFunc(members, func(m memberView) bool { return m.ID == node && m.State == "serving" }):
			return nil
		case time.Now().After(end):
			return fmt.Errorf("approved the move of %s, but it is not serving yet; check with `conclave operator status`", node)
		}
	}
}
