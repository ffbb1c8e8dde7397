package main

import (
	"fmt"
	"regexp"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/version"
)

func versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version of this binary", Args: positional(),
		Long: `Print the version of this binary. "conclave status" shows the version of the server.`,
		RunE: func(c *cobra.Command, _ []string) error {
			return show(c, map[string]string{"version": version.String()}, line("conclave version "+version.String()))
		},
	}
}

// noSystemRoute is how released servers reject a path under sys/ that they do not know.
var noSystemRoute = regexp.MustCompile(`^no mount takes \w+ at (\S+/)?sys/`)

// explainOlderServer replaces the error of a command whose endpoint the server does not have yet.
// The paths of the API commands come from the user, so there a missing one is more likely a typo.
func explainOlderServer(c *cobra.Command, failed error) error {
	if e := client.FromError(failed); c.GroupID == apiGroup || e == nil || !noSystemRoute.MatchString(e.Message) {
		return failed
	}
	cluster, err := connect(c)
	if err != nil {
		return failed
	}
	defer cluster.Close()
	status, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
	if err != nil || version.Compare(status.GetVersion(), version.Number) >= 0 {
		return failed
	}
	return fmt.Errorf("the server (version %s) is older than this command (version %s) and does not support `%s`; upgrade the server",
		printable(status.GetVersion()), version.Number, c.CommandPath())
}
