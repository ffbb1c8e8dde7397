package operator

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/keyshare"
	"github.com/conclave-secrets/conclave/internal/socket"
)

func operatorRecover() *cobra.Command {
	var dir string
	c := cli.WithYes(&cobra.Command{
		Use: "recover", Short: "Recover from permanent quorum loss on a surviving node", Args: cli.Positional(),
		Long: `Recover from permanent quorum loss on a surviving node. Run the command on that
node's machine.

The command shows the log position of each reachable node. If several nodes
survive, it names the one with the latest log; stop the others. Recent writes
that only the lost nodes had are lost.

The command then prompts for the threshold number of key shares. In scripts,
pass them on standard input, one per line. All other nodes are permanently
removed, and new nodes can join. The cluster serves only operators until you run
"conclave operator confirm".`,
		Example: `  conclave operator recover --data-dir /var/lib/conclave
  cat share-1 share-2 share-3 | conclave operator recover --yes`,
		RunE: func(c *cobra.Command, _ []string) error {
			conn, err := socket.Client(filepath.Join(dir, "node.sock"))
			if err != nil {
				return fmt.Errorf("no node is responding in %s; start the surviving node, and run this command as a user with access to that directory (%w)", dir, err)
			}
			defer conn.Close()
			node := conclavev1.NewLocalClient(conn)
			cli.Spinner.Start("contacting the other nodes")
			plan, err := node.PlanRecovery(c.Context(), new(conclavev1.PlanRecoveryRequest))
			if err != nil {
				return client.FromStatus(err)
			}
			fmt.Fprintln(c.ErrOrStderr(), planTable(plan))
			if plan.GetHindrance() != "" {
				return errors.New(plan.GetHindrance())
			}
			if err := cli.Confirm(c, "%s will become the only member of the cluster. Writes that only the other nodes have will be lost. Never start those nodes with their old data: they can form a second cluster with old secrets.", plan.GetNodeId()); err != nil {
				return err
			}
			request := new(conclavev1.RecoverRequest)
			input := keyshare.NewInput(c, "cluster")
			input.TooFew = keyshare.TooFewAtOnce
			for input.Needed = plan.GetThreshold(); input.Given < input.Needed; input.Given++ {
				share, err := input.Read(c)
				if err != nil {
					return err
				}
				if share == nil {
					return fmt.Errorf("%d key shares are required, but %d were provided", input.Needed, input.Given)
				}
				request.Shares = append(request.Shares, string(share.Expose()))
				share.Wipe()
			}
			cli.Spinner.Start("recovering the cluster")
			out, err := node.Recover(c.Context(), request)
			if err != nil {
				return client.FromStatus(err)
			}
			return cli.Show(c, out, cli.Sections{
				cli.Linef("Recovered the cluster with %s as its only member. Permanently removed: %s.", plan.GetNodeId(), strings.Join(out.GetRemoved(), ", ")),
				cli.Line("Writes that only the removed nodes had are lost, including revocations. `conclave operator lost-writes status` shows the period."),
				cli.Line("Review the cluster and resume service with `conclave operator confirm`. Then add nodes with `conclave operator join-token NODE`."),
			})
		},
	})
	dataDir(c, &dir)
	return c
}

func planTable(plan *conclavev1.RecoveryPlan) fmt.Stringer {
	t := cli.NewTable("NODE", "VOTER", "REACHABLE", "TERM", "INDEX")
	for _, m := range plan.GetMembers() {
		term, index := "", ""
		if m.GetIndex() > 0 {
			term, index = fmt.Sprint(m.GetTerm()), fmt.Sprint(m.GetIndex())
		}
		t.Add(m.GetNodeId(), fmt.Sprint(m.GetVoter()), fmt.Sprint(m.GetAnswers()), term, index)
	}
	return t
}
