package cli

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

const errStaleFlag = usageError("--stale must be a duration of at most 1h, such as: conclave kv get --stale 10m secret/app")

// WithStale gives a command that only reads the flag --stale. The age of a stale answer goes to
// standard error, whatever the format of the output.
func WithStale(c *cobra.Command) *cobra.Command {
	maxAge := new(time.Duration)
	c.Flags().Var((*ExactDuration)(maxAge), "stale", "allow a stale read up to this `age`, such as 5s, without contacting the leader")
	c.SetFlagErrorFunc(func(c *cobra.Command, err error) error {
		if text := err.Error(); strings.Contains(text, `"--stale" flag`) || strings.HasSuffix(text, "argument: --stale") {
			return errStaleFlag
		}
		return flagError(c, err)
	})
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		if *maxAge > time.Hour {
			return errStaleFlag
		}
		var oldest time.Duration
		c.SetContext(client.WithStaleReport(client.WithStale(c.Context(), *maxAge), func(age time.Duration) { oldest = max(oldest, age) }))
		err := run(c, args)
		if Spinner.Stop(); oldest > 0 {
			c.PrintErrf("Stale read: the response is up to %v old.\n", oldest)
		}
		return err
	}
	return c
}
