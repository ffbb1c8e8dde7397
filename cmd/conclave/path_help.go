package main

import (
	"encoding/json"

	"github.com/spf13/cobra"
)

func pathHelpCommand() *cobra.Command {
	return &cobra.Command{
		Use: "path-help PATH", Short: "Show the operations and fields of an API path", Args: positional("PATH"),
		Long: `Show the operations and fields of an API path. For a mount, the command lists
its paths. The secrets engine or auth method must be enabled, and your policies
must allow some operation in it.`,
		Example: "  conclave path-help auth/approle\n  conclave path-help auth/approle/role/billing\n  conclave path-help sys/mounts",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "read", "sys/internal/help/"+trimSlash(args[0]), nil)
			if err != nil {
				return err
			}
			var response struct {
				Help string `json:"help"`
			}
			if err := json.Unmarshal(output, &response); err != nil {
				return err
			}
			return show(c, response, verbatim(fillLines(response.Help)))
		},
	}
}

// verbatim is text that ends with its own newline.
type verbatim string

func (v verbatim) String() string { return string(v) }
