package env

import (
	"errors"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// since050 marks a command whose routes came with version 0.5.0. An older server denies them,
// because policies decide on a route that it does not know.
func since050(c *cobra.Command) *cobra.Command {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		return blameServerBefore050(c, run(c, args), "`"+c.CommandPath()+"`")
	}
	return c
}

func blameServerBefore050(c *cobra.Command, failed error, feature string) error {
	if errors.Is(failed, client.ErrDenied) || errors.Is(failed, client.ErrInvalid) {
		return cli.BlameServerBefore(c, failed, "0.5.0-dev", feature)
	}
	return failed
}

// since060 is since050 for the next version, whose servers have no route for the command.
func since060(c *cobra.Command) *cobra.Command {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		err := run(c, args)
		if errors.Is(err, client.ErrDenied) || errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrUnimplemented) {
			return cli.BlameServerBefore(c, err, "0.6.0-dev", "`"+c.CommandPath()+"`")
		}
		return err
	}
	return c
}
