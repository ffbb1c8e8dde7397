package cli

import (
	"fmt"

	"github.com/spf13/cobra"
)

// WithAllowIncomplete adds the flag that accepts the omissions of an export, import or scan.
func WithAllowIncomplete(c *cobra.Command, usage string) *cobra.Command {
	c.Flags().Bool("allow-incomplete", false, usage)
	return c
}

// AllowsIncomplete reports whether the command line has --allow-incomplete.
func AllowsIncomplete(c *cobra.Command) bool {
	allowed, _ := c.Flags().GetBool("allow-incomplete")
	return allowed
}

// Incomplete returns the error for an omission. With --allow-incomplete, it prints the omission and
// returns nil.
func Incomplete(c *cobra.Command, format string, args ...any) error {
	omission := fmt.Sprintf(format, args...)
	if AllowsIncomplete(c) {
		c.PrintErrln("conclave:", omission)
		return nil
	}
	return fmt.Errorf("%s; to accept that, add --allow-incomplete", omission)
}
