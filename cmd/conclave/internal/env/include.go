package env

import (
	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func includeCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "include SET...", Short: "Give a service the variables of a shared set", Args: cli.Positional("SET..."),
		Long: `Give a service the variables of a shared set, in one environment.

A set belongs to the same team, and has the same environments. Its changes reach
all services that include it. A service's own variable overrides that of a set.
Of several sets, the one that was included first takes precedence. To reorder
them, name all in the new order.`,
		Example: `  conclave env init web/common --shared
  conclave env set --service web/common --env prod SENTRY_DSN
  conclave env include --service web/orders --env prod web/common`,
	}
	remove := c.Flags().Bool("remove", false, "stop including the sets")
	changeFlags(c)
	return writingTarget(plural(cli.WithYes(c)), func(t *target, sets []string) error {
		for _, name := range sets {
			if !reference.IsSetName(name) {
				return cli.Usagef("name each set as TEAM/NAME, such as web/common")
			}
		}
		in := &conclavev1.ChangeVariablesRequest{Include: sets}
		if *remove {
			in = &conclavev1.ChangeVariablesRequest{Unset: sets}
		}
		return t.confirmChange(in, always)
	})
}
