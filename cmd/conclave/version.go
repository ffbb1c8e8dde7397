package main

import (
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/version"
)

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of this binary", Args: cli.Positional(),
		Long: `Print the version of this binary. "conclave status" shows the version of the server.`,
		RunE: func(c *cobra.Command, _ []string) error {
			return cli.Show(c, map[string]string{"version": version.String()}, cli.Line("conclave version "+version.String()))
		},
	}
}
