package main

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

func authCommand() *cobra.Command {
	c := group("auth", "Enable, disable and list auth methods", authEnable(), authDisable(), authList())
	c.Long = `Enable, disable and list auth methods.

A method is then set up at its paths, which are those of Vault: ` + "`conclave write auth/approle/role/billing token_policies=billing`" + `.
How long its tokens live, and when names are locked out after failed logins, is at sys/auth/PATH/tune.`
	return c
}

func authEnable() *cobra.Command {
	var path, description string
	c := &cobra.Command{
		Use: "enable TYPE", Short: "Enable an auth method", Args: positional("TYPE"),
		Example: `  conclave auth enable approle
  conclave auth enable userpass --path people --description "Everybody with a badge"`,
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
			return show(c, map[string]string{"path": path, "type": args[0]}, linef("Enabled at auth/%s/.", printable(path)))
		},
	}
	c.Flags().StringVar(&path, "path", "", "where it is, below auth/; as a rule its type")
	c.Flags().StringVar(&description, "description", "", "a text for people")
	return c
}

func authDisable() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "disable PATH", Short: "Disable an auth method, with its roles and users", Args: positional("PATH"),
		Example: "  conclave auth disable people",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			path := strings.TrimPrefix(trimSlash(args[0]), "auth/")
			if err := confirm(c, "The auth method auth/%s with its roles and users will be gone for good.", printable(path)); err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "delete", "sys/auth/"+path, nil); err != nil {
				return err
			}
			return show(c, map[string]string{"path": path}, line("Gone."))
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
