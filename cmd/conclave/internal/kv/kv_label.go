package kv

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// labelSecret updates the metadata of one secret. As in Vault, that creates a missing secret.
func labelSecret(c *cobra.Command, name string, fields []client.SetMetadata) error {
	kv, path, err := secretAt(c, name)
	if err != nil {
		return err
	}
	_, unknown := kv.Describe(c.Context(), path)
	if unknown != nil && strings.Contains(path, "*") {
		return cli.Usagef("paths have no wildcards; to update all secrets in a directory, name the directory and add --recursive")
	}
	if err := kv.SetMetadata(c.Context(), path, fields...); err != nil {
		return withLabelFlags(err)
	}
	text := cli.Linef("Updated the metadata of %s.", cli.Printable(name))
	if errors.Is(unknown, client.ErrNotFound) {
		text = cli.Linef("Created %s with metadata only, because there was no such secret. To update the secrets in a directory, use --recursive.", cli.Printable(name))
	}
	return cli.Show(c, map[string]string{"path": name}, text)
}

// withLabelFlags adds the flags to the error of a mount that requires labels.
func withLabelFlags(err error) error {
	missing := client.MissingLabels(err)
	if missing == nil {
		return err
	}
	flags := strings.Replace("--"+strings.Join(missing, ", --"), "environment", "env", 1)
	if i := strings.LastIndex(flags, ", "); i >= 0 {
		flags = flags[:i] + " and" + flags[i+1:]
	}
	err = fmt.Errorf("%w; add %s", err, flags)
	if slices.Contains(missing, "class") {
		return fmt.Errorf("%w. Use password for a password, or variables for a set of names and values; --help lists all classes", err)
	}
	return err
}

// relabeled is a secret in the preview of a recursive update.
type relabeled struct {
	Path    string   `json:"path"`
	Changes []string `json:"changes"`
	Error   string   `json:"error,omitempty"`
	inMount string
}

// changes describes what the flags would change. A listing does not show the other settings.
func (m *metadataFlags) changes(c *cobra.Command, now client.Metadata) (all []string) {
	for _, l := range [][3]string{
		{"class", string(now.Class), m.class},
		{"owner", now.Owner, m.owner},
		{"env", now.Environment, m.environment},
		{"sensitivity", now.Sensitivity, m.sensitivity},
		{"description", now.Description, m.description},
	} {
		if c.Flags().Changed(l[0]) && l[1] != l[2] {
			all = append(all, fmt.Sprintf("%s: %s -> %s", l[0], cmp.Or(l[1], "(none)"), cmp.Or(l[2], "(none)")))
		}
	}
	for _, setting := range []string{"expires", "custom", "max-versions", "delete-version-after", "cas-required"} {
		if c.Flags().Changed(setting) {
			all = append(all, setting+": set")
		}
	}
	return all
}

// labelDirectory updates all secrets below a directory. It continues after a secret that fails.
func labelDirectory(c *cobra.Command, name string, flags *metadataFlags, dryRun bool) error {
	name = cli.TrimSlash(strings.TrimSuffix(name, "/*"))
	kv, directory, err := folderAt(c, name)
	if err != nil {
		return err
	}
	all, preview, found := []relabeled{}, cli.NewTable("PATH", "CHANGES"), 0
	for e, err := range kv.ListAll(c.Context(), directory) {
		if err != nil {
			return err
		}
		found++
		if changes := flags.changes(c, e.Metadata); changes != nil {
			all = append(all, relabeled{Path: name + "/" + e.Name, Changes: changes, inMount: strings.TrimPrefix(directory+"/"+e.Name, "/")})
			preview.Add(name+"/"+e.Name, strings.Join(changes, ", "))
		}
	}
	switch {
	case found == 0:
		return fmt.Errorf("there are no secrets below %s/", cli.Printable(name))
	case len(all) == 0:
		return cli.Show(c, all, cli.Linef("All secrets below %s/ already have this metadata.", cli.Printable(name)))
	case dryRun:
		return cli.Show(c, all, cli.Sections{preview, cli.Linef("This would update %s. Nothing was changed.", cli.Plural(len(all), "secret"))})
	}
	c.PrintErrln(preview)
	if err := cli.Confirm(c, "This updates %s. Labels decide which ACL and rotation policies apply.", cli.Plural(len(all), "secret")); err != nil {
		return err
	}
	failed := 0
	for i := range all {
		if err := kv.SetMetadata(c.Context(), all[i].inMount, flags.fields(c)...); err != nil {
			failed, all[i].Error = failed+1, err.Error()
			cli.Warn(c, all[i].Path+" was not updated: "+err.Error())
			if errors.Is(err, client.ErrUnavailable) || c.Context().Err() != nil {
				return fmt.Errorf("stopped after updating %s; run the command again to continue", cli.Plural(i+1-failed, "secret"))
			}
		}
	}
	if err := cli.Show(c, all, cli.Linef("Updated the metadata of %s.", cli.Plural(len(all)-failed, "secret"))); err != nil || failed == 0 {
		return err
	}
	return fmt.Errorf("%s could not be updated", cli.Plural(failed, "secret"))
}
