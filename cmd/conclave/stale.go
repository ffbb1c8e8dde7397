package main

import (
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// withStale gives a command that only reads the flag --stale. The age of a stale answer goes to
// standard error, whatever the format of the output.
func withStale(c *cobra.Command) *cobra.Command {
	maxAge := c.Flags().Duration("stale", 0, "accept an answer that is up to this `age` old, such as 5s, from a node that does not ask the leader")
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if *maxAge < 0 || *maxAge > time.Hour {
			return usage("--stale is a duration of at most 1h, such as 5s or 10m")
		}
		var oldest time.Duration
		c.SetContext(client.WithStaleReport(client.WithStale(c.Context(), *maxAge), func(age time.Duration) { oldest = max(oldest, age) }))
		err := run(c, args)
		if busy.stop(); oldest > 0 {
			c.PrintErrf("Stale read: the answer is up to %v old.\n", oldest)
		}
		return err
	}
	return c
}
