//go:build unix

package run

import (
	"context"

	"github.com/spf13/cobra"
)

func untilStopped(c *cobra.Command, run func(context.Context, logger) error) error {
	return inConsole(c, run)
}
