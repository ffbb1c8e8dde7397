package operator

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/confirmation"
)

func operatorSeal() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "seal", Short: "Seal the cluster", Args: cli.Positional(),
		Long: `Seal the cluster. Each node that receives the order discards its encryption keys
and stops serving requests. No data is lost. Run "conclave operator unseal" with
the key shares to resume. Seals do not unseal the cluster until then, not even
after a restart.

A partitioned node keeps its keys, and can serve stale reads. The command names
each node that has not confirmed that it is sealed, and then exits with code 2.
Stop the process of each such node.

Sealing requires a leader. Without one, stop the nodes instead.`,
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			status, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
			if err != nil {
				return withStopHint(err)
			}
			if status.GetSealed() {
				return showAlreadySealed(c, status)
			}
			for _, alarm := range status.GetAlarmDetails() {
				if alarm.Id == alarmid.Rekey || alarm.Id == alarmid.SharesUnverified { // every node raises them
					cli.Warn(c, alarm.Message)
				}
			}
			err = cli.Confirm(c, "This seals the cluster. All nodes stop serving requests until %d key shares are provided.", status.GetThreshold())
			if err != nil {
				return err
			}
			cli.Spinner.Start("waiting for the nodes")
			response, err := cluster.Sys().Seal(c.Context(), new(conclavev1.SealRequest))
			if err != nil {
				return explainFailedSeal(err, status)
			}
			return showSealed(c, response.GetConfirmation())
		}),
	})
}

func showSealed(c *cobra.Command, nodes *conclavev1.NodeConfirmation) error {
	result := struct {
		Sealed       bool                  `json:"sealed"`
		Confirmation *cli.ConfirmationView `json:"confirmation,omitempty"`
	}{true, cli.ViewConfirmation(nodes)}
	headline := cli.Line("Sealed the cluster. Run `conclave operator unseal` to unseal it.")
	if !confirmation.IsComplete(nodes) {
		headline = "Sealed the cluster, but possibly not every node. Run `conclave operator unseal` to unseal it."
	}
	return cmp.Or(cli.Show(c, result, cli.Sections{headline, cli.ConfirmationText(nodes)}), cli.RequireConfirmation(nodes))
}

func showAlreadySealed(c *cobra.Command, status *conclavev1.StatusResponse) error {
	var nodes *conclavev1.NodeConfirmation
	if now := cli.ConfirmedStatus(c); now.GetSealed() {
		nodes = now.GetConfirmation()
	}
	result := struct {
		statusView
		Confirmation *cli.ConfirmationView `json:"confirmation,omitempty"`
	}{statusOf(status), cli.ViewConfirmation(nodes)}
	headline := cli.Line("The cluster is already sealed.")
	if !confirmation.IsComplete(nodes) {
		headline = "The node that responded is already sealed, so this command changed nothing.\n" +
			"If other nodes are serving, run it again with CONCLAVE_ADDR set to one of them."
	}
	return cmp.Or(cli.Show(c, result, cli.Sections{headline, cli.ConfirmationText(nodes)}), cli.RequireConfirmation(nodes))
}

// explainFailedSeal uses the status, which comes from an unsealed node if the client reaches any.
func explainFailedSeal(err error, status *conclavev1.StatusResponse) error {
	if !errors.Is(err, client.ErrSealed) && !errors.Is(err, client.ErrUnavailable) {
		return withStopHint(err)
	}
	node := "A node"
	if id := status.GetNodeId(); id != "" {
		node = "The node " + cli.Printable(id)
	}
	return fmt.Errorf("%w\n%s reported that it is unsealed, and cannot be sealed without an unsealed leader. It may still serve secrets; stop its process", err, node)
}

func withStopHint(err error) error {
	if !errors.Is(err, client.ErrUnavailable) && !errors.Is(err, client.ErrUnknown) {
		return err
	}
	return fmt.Errorf("%w\nNo node has confirmed that it is sealed. Run the command again, or stop the processes of the nodes", err)
}
