package findings

import (
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func closeCommand() *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use: "close ID", Short: "State that a leaked value is dead", Args: cli.Positional("ID"),
		Long: `State that a leaked value is dead: its issuer has revoked it, or it never was a
credential. The audit log and evidence packs record your name and the reason.

With sudo on sys/findings, the statement applies to every finding with the same
value. Conclave does not verify it. It is void if a credential in Conclave has
the value, now or later.`,
		Example: "  conclave findings close 3f0c9a51b7d24e6688aa0b1c --reason 'revoked at Stripe'",
		RunE: run(func(c *cobra.Command, findings client.Findings, args []string) error {
			closure, err := findings.CloseLeak(c.Context(), args[0], reason)
			if err != nil {
				return err
			}
			return cli.ShowMessage(c, closure, cli.Linef("Recorded your statement that the value of the finding %s is dead. Conclave has not verified it.", args[0]))
		}),
	}
	c.Flags().StringVar(&reason, "reason", "", "how the value was revoked, or why it is no credential")
	cli.Must(c.MarkFlagRequired("reason"))
	return c
}

func reopenCommand() *cobra.Command {
	return &cobra.Command{
		Use: "reopen ID", Short: "Withdraw the statement that a leaked value is dead", Args: cli.Positional("ID"),
		Example: "  conclave findings reopen 3f0c9a51b7d24e6688aa0b1c",
		RunE: run(func(c *cobra.Command, findings client.Findings, args []string) error {
			if err := findings.ReopenLeak(c.Context(), args[0]); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"reopened": true}, cli.Linef("Withdrew the statement for the finding %s.", args[0]))
		}),
	}
}
