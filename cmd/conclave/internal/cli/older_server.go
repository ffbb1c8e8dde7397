package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/upgrade"
	"github.com/conclave-secrets/conclave/internal/version"
)

// versionTimeout limits the request for the version, which must not delay the report of an outage.
const versionTimeout = 5 * time.Second

// BlameOlderServer explains the error of a command if the server is unsupported, or is older than
// this program and lacks the endpoint or a field. No response has the server's version, so a
// command that succeeds does not pay for the additional request.
func BlameOlderServer(c *cobra.Command, failed error) error {
	if !mayLackFeature(c, failed) {
		return failed
	}
	server := serverVersion(c)
	if err := checkSupported(server); err != nil {
		return fmt.Errorf("%w\nThe request failed with: %s", err, failed.Error())
	}
	if server == "" || version.Compare(server, version.Number) >= 0 {
		return failed
	}
	older := fmt.Sprintf("the server (version %s) is older than this command (version %s)", Printable(server), version.Number)
	switch {
	case lacksEndpoint(c, failed):
		return fmt.Errorf("%s and does not support `%s`; upgrade the server", older, c.CommandPath())
	case errors.Is(failed, client.ErrInvalid) && strings.Contains(failed.Error(), "unknown field"): // the error has no code
		return fmt.Errorf("%w\nUnless you have mistyped that field, upgrade the server: %s", failed, older)
	}
	return failed
}

// RequireSupportedServer comes before a request that an unsupported server would not reject, but
// would execute or report differently.
func RequireSupportedServer(c *cobra.Command) error { return checkSupported(serverVersion(c)) }

// WarnOfUnsupportedServer is for a command that shows a status, which an upgrade needs too.
func WarnOfUnsupportedServer(c *cobra.Command, status *conclavev1.StatusResponse) {
	if err := checkSupported(status.GetVersion()); err != nil {
		Warn(c, err.Error())
	}
}

func checkSupported(server string) error {
	if server == "" || !upgrade.IsUnsupported(server) {
		return nil
	}
	return fmt.Errorf("this command (version %s) does not support the server (version %s); upgrade the server, or use the conclave binary of its version",
		version.Number, Printable(server))
}

// mayLackFeature reports whether a server without a route or a field can cause an error. Policies
// deny an unknown route. A command without the shared client may have used another cluster.
func mayLackFeature(c *cobra.Command, failed error) bool {
	is := func(reason error) bool { return errors.Is(failed, reason) }
	if is(client.ErrNoRoute) || is(client.ErrUnimplemented) {
		return true
	}
	_, connected := clients.Load(c)
	return connected && slices.ContainsFunc([]error{client.ErrDenied, client.ErrInvalid, client.ErrNotFound}, is)
}

// lacksEndpoint is false for the API commands: their paths come from the user, so a missing one is
// more likely a typo.
func lacksEndpoint(c *cobra.Command, failed error) bool {
	path := client.FromError(failed).Details()["path"]
	if c.GroupID == APIGroup || !errors.Is(failed, client.ErrNoRoute) || !strings.HasPrefix(path, "sys/") {
		return false
	}
	config, err := Config(c)
	return err == nil && config.Namespace == "" // the endpoint may exist only in the root namespace
}

// serverVersion returns "" if no node responds. The request has no identity, so that it adds no
// audit record.
func serverVersion(c *cobra.Command) string {
	config, err := Config(c)
	if err != nil {
		return ""
	}
	cluster, err := client.New(config.WithoutIdentity())
	if err != nil {
		return ""
	}
	defer cluster.Close()
	ctx, cancel := context.WithTimeout(c.Context(), versionTimeout)
	defer cancel()
	status, _ := cluster.Sys().Status(ctx, new(conclavev1.StatusRequest))
	return status.GetVersion()
}
