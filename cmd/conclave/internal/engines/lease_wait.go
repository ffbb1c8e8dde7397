package engines

import (
	"errors"
	"math"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// A command waits for maxUnconfirmed until targets confirm its revocations.
const maxUnconfirmed, confirmPause = 3 * time.Minute, 3 * time.Second

// whileLeasesEnd repeats a bulk revocation as long as fewer leases are left each time, or they wait
// for their targets. A node waits less than a minute for them.
func whileLeasesEnd(c *cobra.Command, revoke func() error) error {
	for fewest := math.MaxInt; ; {
		err := revoke()
		if waitingFor(err) != "" {
			return awaitConfirmation(c, time.Now().Add(maxUnconfirmed), err, revoke)
		}
		if !errors.Is(err, client.ErrLeasesEnding) {
			return err
		}
		left, other := strconv.Atoi(client.FromError(err).Details()["remaining"])
		if other != nil || left >= fewest {
			return err
		}
		fewest = left
		c.PrintErrf("Waiting for %s to be revoked.\n", leaseCount(left))
	}
}

// waitingFor returns what a revocation waits for, or "" if it has succeeded or failed.
func waitingFor(err error) string {
	if !errors.Is(err, client.ErrLeasesEnding) {
		return ""
	}
	return client.FromError(err).Details()["waiting"]
}

// awaitConfirmation repeats a revocation that returned err, as long as it waits for its target.
func awaitConfirmation(c *cobra.Command, deadline time.Time, err error, revoke func() error) error {
	for shown := ""; waitingFor(err) != ""; {
		if shown != "" && (time.Now().After(deadline) || !sleep.For(c.Context(), confirmPause)) {
			break
		}
		if cause := waitingFor(err); cause != shown {
			c.PrintErrf("The revocation is %s. It continues if you stop this command.\n", cli.Printable(cause))
			shown = cause
		}
		if err = revoke(); errors.Is(err, client.ErrNotFound) { // the leader has finished it
			return nil
		}
	}
	return err
}
