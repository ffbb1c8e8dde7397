package kv

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/span"
)

func kvMetadata() *cobra.Command {
	return cli.Group("metadata", "Manage the metadata of secrets", cli.WithStale(metadataGet()), metadataPut(), metadataPurge())
}

// descriptionView has "version" and "metadata" as get and list have them, beside the fields that
// it has always had.
type descriptionView struct {
	Version  uint32          `json:"version"`
	Metadata client.Metadata `json:"metadata,omitzero"`
	*client.Description
}

func metadataGet() *cobra.Command {
	return &cobra.Command{
		Use: "get PATH", Short: "Show the metadata and versions of a secret", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: "  conclave kv metadata get secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			d, err := kv.Describe(c.Context(), path)
			if err != nil {
				return err
			}
			d.Path = args[0]
			versions := cli.NewTable("VERSION", "CREATED", "STATE")
			for _, v := range d.Versions {
				versions.Add(fmt.Sprint(v.Number), cli.FormatTime(v.Created), stateOf(v))
			}
			about := cli.Facts{{"Path", d.Path}, {"Current version", cli.FormatNonZero(d.Current)}, {"Created", cli.FormatTime(d.Created)}, {"Updated", cli.FormatTime(d.Updated)}}
			return cli.Show(c, descriptionView{d.Current, d.Metadata, d}, cli.Sections{append(about, metadataFacts(d.Metadata)...), versions})
		},
	}
}

func stateOf(v client.Version) string {
	switch {
	case v.Destroyed:
		return "destroyed"
	case v.Deleted.IsZero():
		return ""
	case v.Deleted.After(time.Now()):
		return "to be deleted " + cli.FormatTime(v.Deleted)
	}
	return "deleted " + cli.FormatTime(v.Deleted)
}

func metadataFacts(m client.Metadata) cli.Facts {
	f := cli.Facts{
		{"Class", string(m.Class)},
		{"Owner", m.Owner},
		{"Environment", m.Environment},
		{"Sensitivity", m.Sensitivity},
		{"Description", m.Description},
		{"Expires", cli.FormatTime(m.Expires)},
		{"Max versions", cli.FormatNonZero(m.MaxVersions)},
	}
	if m.DeleteVersionAfter > 0 {
		f = append(f, [2]string{"Delete versions after", span.String(m.DeleteVersionAfter)})
	}
	if m.CASRequired {
		f = append(f, [2]string{"Check-and-set", "required"})
	}
	for _, name := range slices.Sorted(maps.Keys(m.Custom)) {
		f = append(f, [2]string{name, m.Custom[name]})
	}
	return f
}

func metadataPut() *cobra.Command {
	var flags metadataFlags
	var recursive, dryRun bool
	c := &cobra.Command{
		Use:   "put PATH",
		Short: "Update the metadata of a secret; omitted fields are unchanged",
		Example: `  conclave kv metadata put secret/app/db --owner payments --env production
  conclave kv metadata put secret/app/db --max-versions 50 --delete-version-after 90d
  conclave kv metadata put secret/app/db --custom team=payments,tier=1
  conclave kv metadata put secret/shop --recursive --owner shop --dry-run`,
		Args:              cli.Positional("PATH"),
		ValidArgsFunction: cli.CompletePath,
		RunE: func(c *cobra.Command, args []string) error {
			fields := flags.fields(c)
			if len(fields) == 0 {
				return cli.Usagef("no changes given; specify a flag such as --owner")
			}
			switch {
			case recursive:
				return labelDirectory(c, args[0], &flags, dryRun)
			case dryRun:
				return cli.Usagef("--dry-run requires --recursive")
			}
			return labelSecret(c, args[0], fields)
		},
	}
	flags.register(c)
	c.Flags().Uint32Var(&flags.maxVersions, "max-versions", 0, "number of versions to keep; 0 means the mount's setting, 10 by default")
	c.Flags().Var(&flags.deleteAfter, "delete-version-after", "soft-delete versions at this age; 0s means never")
	c.Flags().BoolVar(&flags.casRequired, "cas-required", false, "require --cas on every write")
	c.Flags().BoolVarP(&recursive, "recursive", "r", false, "update all secrets below PATH, after a preview")
	c.Flags().BoolVar(&dryRun, "dry-run", false, "with --recursive, only show the preview")
	return cli.WithYes(c)
}

func metadataPurge() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "purge PATH", Short: "Permanently delete a secret with all its versions (alias: delete)", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: "  conclave kv metadata purge secret/app/old",
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			d, err := kv.Describe(c.Context(), path)
			if err != nil {
				return err
			}
			warnOfMark(c, args[0])
			owner := ""
			if d.Owner != "" {
				owner = ", owned by " + cli.Printable(d.Owner)
			}
			err = cli.Confirm(c, "This permanently deletes %s%s (%s, latest: %d).", cli.Printable(args[0]), owner, cli.Plural(len(d.Versions), "version"), d.Current)
			if err != nil {
				return err
			}
			if err := kv.Purge(c.Context(), path); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"path": args[0]}, cli.Linef("Deleted %s and its %s.", cli.Printable(args[0]), cli.Plural(len(d.Versions), "version")))
		},
	})
}

// metadataFlags are the flags of all commands that write metadata.
type metadataFlags struct {
	class, owner, environment, sensitivity, description string
	expires                                             cli.Time
	maxVersions                                         uint32
	deleteAfter                                         cli.Duration
	casRequired                                         bool
	custom                                              map[string]string
}

func (m *metadataFlags) register(c *cobra.Command) {
	f := c.Flags()
	registerClass(c, &m.class)
	f.StringVar(&m.owner, "owner", "", "owner label, such as a team name")
	f.StringVar(&m.environment, "env", "", "environment label, such as production")
	f.StringVar(&m.sensitivity, "sensitivity", "", "sensitivity label, such as low or high")
	f.StringVar(&m.description, "description", "", "human-readable description")
	f.StringToStringVar(&m.custom, "custom", nil, "custom metadata as `key=value`; an empty value removes the key")
	f.Lookup("custom").DefValue = ""
	f.Var(&m.expires, "expires", "expiration: a date, or a duration from now such as 90d")
}

// fields are the flags that were given.
func (m *metadataFlags) fields(c *cobra.Command) []client.SetMetadata {
	var set []client.SetMetadata
	for _, field := range []struct {
		flag string
		set  client.SetMetadata
	}{
		{"class", client.SetClass(client.Class(m.class))},
		{"owner", client.SetOwner(m.owner)},
		{"env", client.SetEnvironment(m.environment)},
		{"sensitivity", client.SetSensitivity(m.sensitivity)},
		{"description", client.SetDescription(m.description)},
		{"expires", client.SetExpires(cli.StdTime(m.expires))},
		{"max-versions", client.SetMaxVersions(m.maxVersions)},
		{"delete-version-after", client.SetDeleteVersionAfter(time.Duration(m.deleteAfter))},
		{"cas-required", client.SetCASRequired(m.casRequired)},
		{"custom", client.SetCustom(m.custom)},
	} {
		if c.Flags().Changed(field.flag) {
			set = append(set, field.set)
		}
	}
	return set
}

func (m *metadataFlags) put(c *cobra.Command) []client.PutOption {
	var options []client.PutOption
	for _, set := range m.fields(c) {
		options = append(options, set)
	}
	return options
}

// classValue accepts the names of classes only.
type classValue struct{ name *string }

func (v classValue) String() string {
	if v.name == nil {
		return ""
	}
	return *v.name
}
func (classValue) Type() string { return "class" }

func (v classValue) Set(name string) error {
	if !slices.Contains(client.Classes, client.Class(name)) {
		return errors.New("must be one of " + strings.Join(classNames(), ", "))
	}
	*v.name = name
	return nil
}

func classNames() []string {
	var names []string
	for _, class := range client.Classes {
		names = append(names, string(class))
	}
	return names
}

func registerClass(c *cobra.Command, name *string) {
	c.Flags().Var(classValue{name}, "class", "secret class: "+strings.Join(classNames(), ", "))
	cli.Must(c.RegisterFlagCompletionFunc("class", cobra.FixedCompletions(classNames(), cobra.ShellCompDirectiveNoFileComp)))
}
