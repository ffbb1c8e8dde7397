package kv

import (
	"context"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// folderAt finds the mount of a path such as secret/app/db: its first segment, unless --mount names
// a longer one.
func folderAt(c *cobra.Command, path string) (*client.KV, string, error) {
	mount, rest := cli.SplitPath(c, path)
	if mount == "" {
		return nil, "", cli.Usagef("invalid path %q: use MOUNT/PATH, such as secret/app/db", path)
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, "", err
	}
	return cluster.AnyKV(mount), rest, nil
}

// secretAt is folderAt for commands that work on one secret rather than a folder.
func secretAt(c *cobra.Command, path string) (*client.KV, string, error) {
	if _, rest := cli.SplitPath(c, path); rest == "" {
		return nil, "", cli.Usagef("%q is not the path of a secret: use MOUNT/PATH, such as secret/app/db", path)
	}
	return folderAt(c, path)
}

// completeField completes the keys of the secret that the command line names. That reads the
// secret, which the audit log shows.
func completeField(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(args) == 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(c.Context(), 2*time.Second)
	defer cancel()
	kv, path, err := secretAt(c, args[0])
	cli.Spinner.Stop()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	version, _ := c.Flags().GetUint32("version")
	s, err := kv.GetVersion(ctx, path, version)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return slices.DeleteFunc(s.Fields(), func(key string) bool { return cli.Printable(key) != key }), cobra.ShellCompDirectiveNoFileComp
}
