package cli

import (
	"fmt"
	"regexp"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/version"
)

// noSystemRoute is how released servers reject a path under sys/ that they do not know.
var noSystemRoute = regexp.MustCompile(`^no mount takes \w+ at (\S+/)?sys/`)

// explainOlderServer replaces the error of a command whose endpoint the server does not have yet.
// The paths of the API commands come from the user, so there a missing one is more likely a typo.
func explainOlderServer(c *cobra.Command, failed error) error {
	if e := client.FromError(failed); c.GroupID == APIGroup || e == nil || !noSystemRoute.MatchString(e.Message) {
		return failed
	}
	cluster, err := Connect(c)
	if err != nil {
		return failed
	}
	defer cluster.Close()
	status, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
	if err != nil || version.Compare(status.GetVersion(), version.Number) >= 0 {
		return failed
	}
	return fmt.Errorf("the server (version %s) is older than this command (version %s) and does not support `%s`; upgrade the server",
		Printable(status.GetVersion()), version.Number, c.CommandPath())
}
