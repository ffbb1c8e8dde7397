package generic

import (
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// UnwrapCommand returns "conclave unwrap".
func UnwrapCommand() *cobra.Command {
	var field string
	c := &cobra.Command{
		Use: "unwrap", Short: "Unwrap a wrapped response", Args: cli.Positional(),
		Long: `Unwrap a response that was wrapped with --wrap-ttl. The command prompts for the
wrapping token or reads it from standard input.

A wrapping token works once. If someone else has already used it, rotate the
secret.`,
		Example: `  conclave unwrap
  conclave unwrap --field secret_id < wrapping-token`,
		RunE: func(c *cobra.Command, _ []string) error {
			token, err := cli.ReadSecret(c, "Wrapping token")
			if err != nil {
				return err
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Unwrap(cli.IdempotentContext(c), string(token))
			if err != nil {
				return err
			}
			return cli.ShowResponse(c, "the wrapped response", output, field)
		},
	}
	c.Flags().StringVar(&field, "field", "", "print only this `field`")
	return cli.WithIdempotencyKey(c)
}
