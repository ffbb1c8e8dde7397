package main

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/socket"
)

func operatorRecover() *cobra.Command {
	var dir string
	c := withYes(&cobra.Command{
		Use: "recover", Short: "Let the last node go on alone after the others are lost for good", Args: positional(),
		Long: `Let the last node go on alone after most of the nodes that vote are lost for good. Run it on the machine of a node that is left.

It shows what that node has. If several are left, it names the one with the newest log; stop the others. What the lost nodes alone
had is lost: the writes of their last moments. Then it asks for key shares, as many as open the cluster; in scripts they are lines of
standard input. All other nodes are removed for good, and others can join. Only operators are served until "conclave operator confirm".`,
		Example: `  conclave operator recover --data-dir /var/lib/conclave
  cat share-1 share-2 share-3 | conclave operator recover --yes`,
		RunE: func(c *cobra.Command, _ []string) error {
			conn, err := socket.Client(filepath.Join(dir, "node.sock"))
			if err != nil {
				return fmt.Errorf("no node answers in %s: start the node that is left, and run this as a user who may enter the folder (%w)", dir, err)
			}
			defer conn.Close()
			node := conclavev1.NewLocalClient(conn)
			busy.start("asking the other nodes")
			plan, err := node.PlanRecovery(c.Context(), new(conclavev1.PlanRecoveryRequest))
			if err != nil {
				return client.FromStatus(err)
			}
			fmt.Fprintln(c.ErrOrStderr(), planTable(plan))
			if plan.GetHindrance() != "" {
				return errors.New(plan.GetHindrance())
			}
			if err := confirm(c, "%s will become the only member of the cluster. Writes that only the other nodes have will be lost. Never start those nodes with their old data: they can form a second cluster with old secrets.", plan.GetNodeId()); err != nil {
				return err
			}
			request := new(conclavev1.RecoverRequest)
			input := newShareInput(c, "cluster")
			input.few = fewAtOnce
			for input.needed = plan.GetThreshold(); input.given < input.needed; input.given++ {
				share, err := input.read(c)
				if err != nil {
					return err
				}
				if share == nil {
					return fmt.Errorf("it takes %d key shares, and %d were given", input.needed, input.given)
				}
				request.Shares = append(request.Shares, string(share.Expose()))
				share.Wipe()
			}
			busy.start("recovering the cluster")
			out, err := node.Recover(c.Context(), request)
			if err != nil {
				return client.FromStatus(err)
			}
			return show(c, out, sections{
				linef("Recovered the cluster with %s as its only member. Permanently removed: %s.", plan.GetNodeId(), strings.Join(out.GetRemoved(), ", ")),
				line("Look at it, and let it serve everybody with `conclave operator confirm`. Then add nodes: `conclave operator join-token NODE`."),
			})
		},
	})
	dataDir(c, &dir)
	return c
}

func planTable(plan *conclavev1.RecoveryPlan) fmt.Stringer {
	t := newTable("NODE", "VOTES", "ANSWERS", "TERM", "INDEX")
	for _, m := range plan.GetMembers() {
		term, index := "", ""
		if m.GetAnswers() {
			term, index = fmt.Sprint(m.GetTerm()), fmt.Sprint(m.GetIndex())
		}
		t.add(m.GetNodeId(), fmt.Sprint(m.GetVoter()), fmt.Sprint(m.GetAnswers()), term, index)
	}
	return t
}
