package access

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// loginByDevice polls until the user has confirmed the code, or the server lets the state expire.
func loginByDevice(c *cobra.Command, cluster *client.Client, at, nonce string, started *conclavev1.OIDCAuthURLResponse) (*conclavev1.LoginResponse, error) {
	input, err := json.Marshal(map[string]string{"state": started.GetState(), "client_nonce": nonce})
	if err != nil {
		return nil, err
	}
	fmt.Fprintf(c.ErrOrStderr(), "Open this page on any device, and confirm the code %s:\n\n    %s\n\n", cli.Printable(started.GetUserCode()), cli.Printable(started.AuthUrl))
	cli.Spinner.Start("waiting for your confirmation")
	seconds, _ := strconv.Atoi(started.GetPollInterval())
	for sleep.For(c.Context(), time.Duration(max(seconds, 1))*time.Second) {
		token, err := cluster.Auth().Login(c.Context(), &conclavev1.LoginRequest{Path: at + "/oidc/poll", Input: input, AcceptMfa: true})
		if !errors.Is(err, client.ErrLoginPending) {
			return token, err
		}
		if client.FromError(err).Details()["status"] == "slow_down" {
			seconds += 5 // RFC 8628, 3.5
		}
	}
	return nil, c.Context().Err()
}
