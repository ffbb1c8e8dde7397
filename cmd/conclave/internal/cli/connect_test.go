package cli

import (
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// The default of --timeout interrupted requests that a node was still processing.
func TestOnlyAnExplicitTimeoutInterruptsRequests(t *testing.T) {
	t.Parallel()
	c := new(cobra.Command)
	c.Flags().Duration("timeout", defaultTimeout, "")
	for _, args := range [][]string{nil, {"--timeout=30s"}} {
		if err := c.ParseFlags(args); err != nil {
			t.Fatal(err)
		}
		var config client.Config
		ApplyTimeout(c, &config)
		if config.Timeout != 30*time.Second || (config.RequestTimeout > time.Minute) != (args == nil) {
			t.Errorf("%v: retries take %v, and a request %v", args, config.Timeout, config.RequestTimeout)
		}
	}
}
