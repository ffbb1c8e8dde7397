package engines

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/mounttypes"
)

// MountCommand returns "conclave mount".
func MountCommand() *cobra.Command {
	return cli.Group("mount", "Manage secrets engines", mountEnable(), mountDisable(), mountList(), mountTune("mount"), mountLabels(),
		cli.ShowCommand("PATH", "Show a secrets engine", "sys/mounts", "conclave mount show secret"))
}

type mountView struct {
	Path             string   `json:"path"`
	Type             string   `json:"type"`
	Description      string   `json:"description,omitempty"`
	RequiredMetadata []string `json:"required_metadata,omitempty"`
}

func mountEnable() *cobra.Command {
	types, _ := otherEngines()
	var m conclavev1.Mount
	c := &cobra.Command{
		Use:   "enable PATH",
		Short: "Mount a secrets engine at a path",
		Long: `Mount a secrets engine at a path. The default engine is versioned KV.

If PATH is the name of an engine, such as pki, --type is required.
"conclave mount create pki" enables that engine without it.`,
		Example: `  conclave mount enable team
  conclave mount enable payments --require class,owner --description "Card payments"
  conclave mount enable transit --type transit`,
		Args: cli.Positional("PATH"),
		RunE: func(c *cobra.Command, args []string) error {
			m.Path = cli.TrimSlash(args[0])
			if m.Type == "kv-v2" {
				m.Type = "kv"
			}
			if !c.Flags().Changed("type") && slices.Contains(slices.Concat(types, moreEngineNames), m.Path) {
				if c.CalledAs() == "enable" {
					return cli.Usagef("%s is also the name of an engine; add --type %[1]s, or --type kv for a KV mount at that path", m.Path)
				}
				m.Type = m.Path
			}
			// The response of the EnableMount RPC has no warnings.
			in := map[string]any{"type": engineName(m.Type), "description": m.Description, "required_metadata": m.RequiredMetadata}
			if err := cli.Call(c, "write", "sys/mounts/"+m.Path, in, nil); err != nil {
				return err
			}
			return showEnabled(c, &m)
		},
	}
	c.Flags().StringVar(&m.Type, "type", "kv", "secrets engine type: kv-v2 (or kv), kv-v1, "+strings.Join(types, ", "))
	c.Flags().StringVar(&m.Description, "description", "", "human-readable description")
	requireFlag(c, &m)
	return c
}

// moreEngineNames are the types of engines, in Conclave or Vault, that otherEngines does not
// return. Nobody means a type as the path of a versioned KV mount.
var moreEngineNames = []string{"azure", "consul", "gcp", "kubernetes", "kv-v1", "nomad", "rabbitmq"}

const requireUsage = "labels that every new secret must have: class, owner, environment, sensitivity"

func requireFlag(c *cobra.Command, m *conclavev1.Mount) {
	c.Flags().StringSliceVar(&m.RequiredMetadata, "require", nil, requireUsage)
}

func showEnabled(c *cobra.Command, m *conclavev1.Mount) error {
	unlabeled := slices.ContainsFunc(mounttypes.Engines, func(e mounttypes.Engine) bool { return e.Type == m.Type && !e.Labeled })
	if unlabeled && len(m.RequiredMetadata) > 0 {
		cli.Warn(c, "--require has no effect, because the secrets of a "+m.Type+" mount have no labels of their own")
	}
	view := mountView{m.Path, m.Type, m.Description, m.RequiredMetadata}
	return cli.Show(c, view, cli.Linef("Enabled the %s secrets engine at %s/.%s", cli.Printable(engineName(m.Type)), cli.Printable(m.Path), firstWrite(m)))
}

// engineName is a mount's type in text output. The API's "kv" is versioned, unlike Vault's.
func engineName(mountType string) string {
	if mountType == "kv" {
		return "kv-v2"
	}
	return mountType
}

// firstWrite suggests a command that stores the first secret in a KV mount.
func firstWrite(m *conclavev1.Mount) string {
	switch m.Type {
	case "kv-v1":
		return fmt.Sprintf(" Try `conclave write %s/first key`.", advice.Quote(cli.Printable(m.Path)))
	case "kv":
		field := "key"
		if slices.Contains(m.RequiredMetadata, "class") {
			field = "password"
		}
		return fmt.Sprintf(" Try `conclave kv put %s/first %s%s`.", advice.Quote(cli.Printable(m.Path)), field, required(m.RequiredMetadata))
	}
	return ""
}

// required are the flags that writes to a mount need.
func required(metadata []string) (flags string) {
	examples := map[string]string{"class": " --class password", "owner": " --owner payments", "environment": " --env dev", "sensitivity": " --sensitivity high"}
	for _, name := range metadata {
		flags += examples[name]
	}
	return flags
}

func mountDisable() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "disable PATH", Short: "Disable a secrets engine and delete its data", Args: cli.Positional("PATH"), ValidArgsFunction: completeMounts,
		Long: `Disable a secrets engine and delete its data.

The command fails for a transit mount that has a key whose deletion is not
allowed, or a deleted key in its waiting period. Delete those keys first.`,
		Example: "  conclave mount disable team",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			path := cli.TrimSlash(args[0])
			if err := cli.ProtectedKeys(c).CheckMount("", path); err != nil {
				return err
			}
			content, err := countSecrets(c, cluster.KV(path))
			if err != nil {
				return err
			}
			if err := cli.Confirm(c, "This permanently deletes the mount %s/ and %s.", cli.Printable(path), content); err != nil {
				return err
			}
			if err := cli.Call(c, "delete", "sys/mounts/"+path, nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"path": path}, cli.Linef("Disabled the secrets engine at %s/.", cli.Printable(path)))
		}),
	})
}

// countSecrets says how much a mount holds, without counting for ever.
func countSecrets(c *cobra.Command, kv *client.KV) (string, error) {
	const enough = 10_000
	n := 0
	for _, err := range kv.ListAll(c.Context(), "") {
		if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrUnimplemented) { // no mount of versioned secrets
			return "all its data", nil
		}
		if err != nil {
			return "", err
		}
		if n++; n == enough {
			return fmt.Sprintf("more than %d secrets", enough), nil
		}
	}
	if n == 1 {
		return "its only secret", nil
	}
	return fmt.Sprintf("its %d secrets", n), nil
}

func mountList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the enabled secrets engines", Args: cli.Positional(),
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			r, err := cluster.Sys().ListMounts(c.Context(), new(conclavev1.ListMountsRequest))
			if err != nil {
				return err
			}
			mounts, text := []mountView{}, cli.NewTable("PATH", "TYPE", "REQUIRES", "DESCRIPTION")
			for _, m := range r.GetMounts() {
				mounts = append(mounts, mountView{m.GetPath(), m.GetType(), m.GetDescription(), m.GetRequiredMetadata()})
				text.Add(m.GetPath()+"/", engineName(m.GetType()), strings.Join(m.GetRequiredMetadata(), ", "), m.GetDescription())
			}
			return cli.Show(c, mounts, text)
		}),
	}
}

func completeMounts(c *cobra.Command, args []string, typed string) ([]string, cobra.ShellCompDirective) {
	found, directive := cli.CompletePath(c, args, strings.SplitN(typed, "/", 2)[0])
	return found, directive &^ cobra.ShellCompDirectiveNoSpace
}
