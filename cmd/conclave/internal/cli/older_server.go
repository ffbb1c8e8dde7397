package cli

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/version"
)

// explainOlderServer replaces the error of a command whose endpoint the server does not have yet.
// The paths of the API commands come from the user, so there a missing one is more likely a typo.
func explainOlderServer(c *cobra.Command, failed error) error {
	path := client.FromError(failed).Details()["path"]
	if c.GroupID == APIGroup || !errors.Is(failed, client.ErrNoRoute) || !strings.HasPrefix(path, "sys/") {
		return failed
	}
	if config, err := Config(c); err != nil || config.Namespace != "" { // the endpoint may exist only in the root namespace
		return failed
	}
	return BlameOlderServer(c, failed, "`"+c.CommandPath()+"`")
}

// BlameOlderServer replaces an error if the server is older than this program. The error must be
// one that a server without the feature returns.
func BlameOlderServer(c *cobra.Command, failed error, feature string) error {
	return BlameServerBefore(c, failed, version.Number, feature)
}

// BlameServerBefore is BlameOlderServer for an error that a server also returns for other reasons,
// from the version that introduced the feature on.
func BlameServerBefore(c *cobra.Command, failed error, introduced, feature string) error {
	cluster, err := Connect(c)
	if err != nil {
		return failed
	}
	status, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
	if err != nil || version.Compare(status.GetVersion(), introduced) >= 0 {
		return failed
	}
	return fmt.Errorf("the server (version %s) is older than this command (version %s) and does not support %s; upgrade the server",
		Printable(status.GetVersion()), version.Number, feature)
}
