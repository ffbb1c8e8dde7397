package main

import (
	"errors"
	"fmt"
	"math"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
)

// chosen are versions of a secret; none means the newest.
type chosen struct {
	kv         *client.KV
	name, path string // with and without the mount
	versions   []uint32
	done       string // the report, with %s for the name
}

// versionsCommand acts on the newest version of a secret, or on those of --versions.
func versionsCommand(use, short, done string, act func(c *cobra.Command, on *chosen) error) *cobra.Command {
	var versions []uint
	c := &cobra.Command{
		Use: use + " PATH", Short: short, Args: positional("PATH"), ValidArgsFunction: completePath,
		Example: fmt.Sprintf("  conclave kv %s secret/app/db\n  conclave kv %s secret/app/db --versions 2,3", use, use),
		RunE: func(c *cobra.Command, args []string) error {
			on := &chosen{name: args[0], versions: []uint32{}, done: done}
			for _, v := range versions {
				if v == 0 || v > math.MaxUint32 {
					return usage("--versions must be a list of version numbers, such as 2,3")
				}
				on.versions = append(on.versions, uint32(v))
			}
			var err error
			if on.kv, on.path, err = secretAt(c, on.name); err != nil {
				return err
			}
			if err := act(c, on); err != nil {
				return err
			}
			return show(c, map[string]any{"path": on.name, "versions": on.versions}, linef(on.done, printable(on.name)))
		},
	}
	c.Flags().UintSliceVar(&versions, "versions", nil, "`versions` to act on (default: the latest)")
	c.Flags().Lookup("versions").DefValue = "" // or the help adds "(default [])"
	return c
}

func kvDelete() *cobra.Command {
	c := versionsCommand("delete", "Soft-delete versions of a secret",
		"Deleted %s. Run `conclave kv undelete` to restore it.",
		func(c *cobra.Command, on *chosen) error {
			err := on.kv.Delete(c.Context(), on.path, on.versions...)
			if errors.Is(err, client.ErrUnversioned) && len(on.versions) == 0 {
				return deleteUnversioned(c, on)
			}
			return err
		})
	c.Example += "\n  conclave kv delete -r secret/old-app"
	one, recursive := c.RunE, c.Flags().BoolP("recursive", "r", false, "delete the latest version of every secret in a directory, after confirmation")
	c.RunE = func(c *cobra.Command, args []string) error {
		if *recursive {
			return deleteBelow(c, trimSlash(args[0]))
		}
		return one(c, args)
	}
	c.MarkFlagsMutuallyExclusive("recursive", "versions")
	return withYes(c)
}

func deleteBelow(c *cobra.Command, name string) error {
	kv, folder, err := folderAt(c, name)
	if err != nil {
		return err
	}
	var found []string
	var versions []uint32 // what is shown now, even if a newer one comes meanwhile
	shown := newTable("SECRET", "VERSION")
	for e, err := range kv.ListAll(c.Context(), folder) {
		if err != nil {
			return err
		}
		if !e.Deleted && e.Version != 0 || kv.Unversioned() {
			found, versions = append(found, e.Name), append(versions, e.Version)
			shown.add(name+"/"+e.Name, number(e.Version))
		}
	}
	if len(found) == 0 {
		return fmt.Errorf("no secrets to delete under %s; omit -r to delete a single secret", printable(name))
	}
	effect, way := "This deletes the latest version of each secret.", " Run `conclave kv undelete` to restore one."
	remove := func(path string, version uint32) error { return kv.Delete(c.Context(), path, version) }
	if kv.Unversioned() {
		effect, way = "This permanently deletes each secret, because the mount is not versioned.", ""
		remove = func(path string, _ uint32) error { return kv.Purge(c.Context(), path) }
	}
	if err := confirm(c, "%s%s", shown, effect); err != nil {
		return err
	}
	for i, below := range found {
		if err := remove(strings.TrimPrefix(folder+"/"+below, "/"), versions[i]); err != nil {
			return fmt.Errorf("deleted %d of %d secrets, then failed at %s: %w", i, len(found), printable(below), err)
		}
	}
	return show(c, map[string]any{"path": name, "deleted": found}, linef("Deleted %s under %s/.%s", quantity(len(found), "secret"), printable(name), way))
}

func kvUndelete() *cobra.Command {
	return versionsCommand("undelete", "Restore soft-deleted versions of a secret", "Undeleted %s.",
		func(c *cobra.Command, on *chosen) error { return on.kv.Undelete(c.Context(), on.path, on.versions...) })
}

func kvDestroy() *cobra.Command {
	return withYes(versionsCommand("destroy", "Permanently destroy versions of a secret",
		"Destroyed the selected versions of %s. Run `conclave kv metadata delete` to remove the whole secret.",
		func(c *cobra.Command, on *chosen) error {
			known, err := on.kv.Describe(c.Context(), on.path)
			if err != nil {
				return err
			}
			if len(on.versions) == 0 {
				on.versions = []uint32{known.Current} // what is shown now, even if a newer one comes meanwhile
			}
			err = confirm(c, "This permanently destroys these versions of %s: %s. The latest version is %d.",
				printable(on.name), strings.Trim(fmt.Sprint(on.versions), "[]"), known.Current)
			if err != nil {
				return err
			}
			return on.kv.DestroyVersions(c.Context(), on.path, on.versions)
		}))
}
