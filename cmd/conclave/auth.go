package main

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

func authCommand() *cobra.Command {
	c := group("auth", "Manage auth methods", authEnable(), authDisable(), authList())
	c.Long = `Manage auth methods.

Configure a method at the same API paths as in Vault. Token TTLs and user
lockout are set at sys/auth/PATH/tune. To see the paths and fields of an enabled
method, run "conclave path-help auth/PATH".`
	return c
}

var authTypes = []string{"approle", "cert", "jwt", "kubernetes", "oidc", "userpass"}

func authEnable() *cobra.Command {
	var path, description string
	c := &cobra.Command{
		Use: "enable TYPE", Short: "Enable an auth method", Args: positional("TYPE"),
		Long:      "Enable an auth method.\n\nTYPE is one of: " + strings.Join(authTypes, ", ") + ".",
		ValidArgs: authTypes,
		Example: `  conclave auth enable approle
  conclave auth enable userpass --path people --description "Employees"`,
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if path == "" {
				path = args[0]
			}
			path = strings.TrimPrefix(trimSlash(path), "auth/")
			fields := map[string]any{"type": args[0], "description": description}
			if _, err := cluster.Call(c.Context(), "write", "sys/auth/"+path, fields); err != nil {
				return err
			}
			return show(c, map[string]string{"path": path, "type": args[0]}, linef("Enabled the %s auth method at auth/%s/.", printable(args[0]), printable(path)))
		},
	}
	c.Flags().StringVar(&path, "path", "", "mount path under auth/ (default: the type)")
	c.Flags().StringVar(&description, "description", "", "human-readable description")
	return c
}

func authDisable() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "disable PATH", Short: "Disable an auth method and delete its roles and users", Args: positional("PATH"),
		Example: "  conclave auth disable people",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			path := strings.TrimPrefix(trimSlash(args[0]), "auth/")
			if err := confirm(c, "This permanently deletes the auth method at auth/%s/ with its roles and users.", printable(path)); err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "delete", "sys/auth/"+path, nil); err != nil {
				return err
			}
			return show(c, map[string]string{"path": path}, linef("Disabled the auth method at auth/%s/.", printable(path)))
		},
	})
}

type methodView struct {
	Path        string `json:"path"`
	Type        string `json:"type"`
	Accessor    string `json:"accessor"`
	Description string `json:"description,omitempty"`
}

func authList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List auth methods", Args: positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			output, err := cluster.Call(c.Context(), "read", "sys/auth", nil)
			if err != nil {
				return err
			}
			var found map[string]methodView
			if err := json.Unmarshal(output, &found); err != nil {
				return err
			}
			all, text := []methodView{}, newTable("PATH", "TYPE", "ACCESSOR", "DESCRIPTION")
			for _, path := range slices.Sorted(maps.Keys(found)) {
				m := found[path]
				m.Path = strings.TrimSuffix(path, "/")
				all = append(all, m)
				text.add("auth/"+path, m.Type, m.Accessor, m.Description)
			}
			return show(c, all, text)
		},
	}
}
