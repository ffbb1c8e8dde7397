package main

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const (
	defaultTimeout = 30 * time.Second
	// longestRequest covers the minute that a node allows a request, and a slow transfer.
	longestRequest = 2 * time.Minute
)

// configuration is the context named by --context, or what the environment says.
func configuration(c *cobra.Command) (client.Config, error) {
	var config client.Config
	var err error
	if name, _ := c.Flags().GetString("context"); name != "" {
		config, err = client.ReadContext(name)
	} else {
		config, err = client.FromEnvironment()
	}
	if err != nil {
		return config, err
	}
	if f := c.Flag("namespace"); f != nil && f.Changed {
		config.Namespace = trimSlash(f.Value.String())
	}
	applyTimeout(c, &config)
	return config, nil
}

// applyTimeout bounds each request by --timeout, and makes requests fail as soon as no node is
// available, because a person is waiting. The default bounds only the retries, so that a slow
// request to an available node can finish.
func applyTimeout(c *cobra.Command, config *client.Config) {
	config.Timeout, _ = c.Flags().GetDuration("timeout")
	config.RequestTimeout, config.FailFast = config.Timeout, true
	if !c.Flags().Changed("timeout") {
		config.RequestTimeout = longestRequest
	}
}

// connect returns a client of the cluster. It lasts as long as the command.
func connect(c *cobra.Command) (*client.Client, error) {
	config, err := configuration(c)
	if err != nil {
		return nil, err
	}
	busy.start("waiting for the cluster")
	return client.New(config)
}

// hint is a command line to recommend. It keeps the context, so that it reaches the same cluster.
func hint(c *cobra.Command, command string) string {
	if name := contextName(c); name != "" {
		command += " --context " + name
	}
	return "conclave " + command
}

// trustedAuthority is the one in a file, or else that of the context, if there is one.
func trustedAuthority(c *cobra.Command, file string) (client.PEM, error) {
	if file != "" {
		return textfile.Read(file)
	}
	config, _ := configuration(c)
	return config.CA, nil
}

// folderAt finds the mount of a path such as secret/app/db: its first segment, unless --mount names
// a longer one.
func folderAt(c *cobra.Command, path string) (*client.KV, string, error) {
	mount, rest := splitPath(c, path)
	if mount == "" {
		return nil, "", usage("invalid path %q: use MOUNT/PATH, such as secret/app/db", path)
	}
	cluster, err := connect(c)
	if err != nil {
		return nil, "", err
	}
	return cluster.AnyKV(mount), rest, nil
}

// secretAt is folderAt for commands that work on one secret rather than a folder.
func secretAt(c *cobra.Command, path string) (*client.KV, string, error) {
	if _, rest := splitPath(c, path); rest == "" {
		return nil, "", usage("%q is not the path of a secret: use MOUNT/PATH, such as secret/app/db", path)
	}
	return folderAt(c, path)
}

func splitPath(c *cobra.Command, path string) (mount, rest string) {
	if mount, _ := c.Flags().GetString("mount"); mount != "" {
		return mount, path
	}
	mount, rest, _ = strings.Cut(path, "/")
	return mount, rest
}

func completeContext(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	names, _ := client.ListContexts()
	return names, cobra.ShellCompDirectiveNoFileComp
}

// completePath completes the path of a secret from what the cluster holds.
func completePath(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	directive := cobra.ShellCompDirectiveNoFileComp
	if len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	ctx, cancel := context.WithTimeout(c.Context(), 2*time.Second)
	defer cancel()
	config, err := configuration(c)
	if err != nil {
		return nil, directive
	}
	cluster, err := client.New(config)
	if err != nil {
		return nil, directive
	}
	defer cluster.Close()
	mount, rest := splitPath(c, typed)
	if !strings.Contains(typed, "/") && !c.Flags().Changed("mount") {
		return completeMount(ctx, cluster, typed), directive | cobra.ShellCompDirectiveNoSpace
	}
	folder := rest[:strings.LastIndex(rest, "/")+1]
	var found []string
	for entry, err := range cluster.AnyKV(mount).List(ctx, strings.TrimSuffix(folder, "/")) {
		if err != nil || len(found) == 100 {
			break
		}
		if strings.HasPrefix(folder+entry.Name, rest) {
			found = append(found, strings.TrimSuffix(typed, rest)+folder+entry.Name)
			if strings.HasSuffix(entry.Name, "/") {
				directive |= cobra.ShellCompDirectiveNoSpace // the path goes on
			}
		}
	}
	return found, directive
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
	busy.stop()
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	version, _ := c.Flags().GetUint32("version")
	s, err := kv.GetVersion(ctx, path, version)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return slices.DeleteFunc(s.Fields(), func(key string) bool { return printable(key) != key }), cobra.ShellCompDirectiveNoFileComp
}

// completeFields offers the fields that a command's answer always has.
func completeFields(c *cobra.Command, names ...string) {
	must(c.RegisterFlagCompletionFunc("field", cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)))
}

func completeMount(ctx context.Context, cluster *client.Client, typed string) []string {
	names := []string{"secret"}
	if mounts, err := cluster.Sys().ListMounts(ctx, nil); err == nil {
		names = nil
		for _, m := range mounts.GetMounts() {
			names = append(names, m.GetPath())
		}
	}
	var found []string
	for _, name := range names {
		if strings.HasPrefix(name, typed) {
			found = append(found, name+"/")
		}
	}
	return found
}
