//go:build linux

package adopt

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/adopt"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// WithUnitCommand adds "unit" to "conclave agent". Below "conclave adopt", it would shadow a path.
func WithUnitCommand(agent *cobra.Command) *cobra.Command {
	h := &adopt.Host{Wait: 10 * time.Second}
	c := &cobra.Command{
		Use: "unit UNIT INSTANCE", Short: "Run conclave-apply@ or conclave-files@", Hidden: true, Args: cli.Positional("UNIT", "INSTANCE"),
		Example: "  conclave agent unit apply web.shop.prod",
		RunE: func(c *cobra.Command, args []string) error {
			app := strings.Split(args[1], ".")
			if len(app) != 3 || args[0] != "apply" && args[0] != "files" {
				return cli.Usagef("specify apply or files, and OWNER.NAME.ENV")
			}
			h.Service, h.Environment = app[0]+"/"+app[1], app[2]
			h.Log = func(format string, args ...any) {
				fmt.Fprintln(c.ErrOrStderr(), cli.Printable(fmt.Sprintf(format, args...)))
			}
			if args[0] == "files" {
				return h.MountFiles(c.Context())
			}
			return h.ApplyFiles(c.Context())
		},
	}
	c.Flags().StringVar(&h.Root, "root", "/", "the `directory` that was given to conclave adopt")
	agent.AddCommand(c)
	return agent
}
