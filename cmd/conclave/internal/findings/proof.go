package findings

import (
	"fmt"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/clientside/adopt"
)

// proofOf says how far the closure of a leak was tested. A finding does not know which server its
// file names.
func proofOf(c *cobra.Command, cluster *client.Client, f *conclavev1.Finding) (lines []string) {
	if leakOf(f) != "closed" {
		return nil
	}
	for _, m := range f.Matches {
		if m.Version == 0 || m.Path == "" {
			continue
		}
		mount, name := cli.SplitPath(c, m.Path)
		if d, err := cluster.KV(mount).Describe(c.Context(), name); err == nil && d.Custom[adopt.RejectedBy] != "" {
			lines = append(lines, cli.Printable(fmt.Sprintf("The last replaced password of %s was rejected by %s.", m.Path, d.Custom[adopt.RejectedBy])))
		}
	}
	return append(lines, "Other servers that may accept the same value were not tested. Check which one the file names.")
}
