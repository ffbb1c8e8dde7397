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
					return usage("--versions takes numbers such as 2,3")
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
	c.Flags().UintSliceVar(&versions, "versions", nil, "these `versions` instead of the newest")
	return c
}

func kvDelete() *cobra.Command {
	c := versionsCommand("delete", "Delete versions of a secret; undelete brings them back",
		"Deleted. `conclave kv undelete %s` brings it back.",
		func(c *cobra.Command, on *chosen) error {
			err := on.kv.Delete(c.Context(), on.path, on.versions...)
			if errors.Is(err, client.ErrUnversioned) && len(on.versions) == 0 {
				return deleteUnversioned(c, on)
			}
			return err
		})
	c.Example += "\n  conclave kv delete -r secret/old-app"
	one, recursive := c.RunE, c.Flags().BoolP("recursive", "r", false, "the newest version of every secret below a folder; shows them and asks")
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
		return fmt.Errorf("there is nothing to delete below %s; for a single secret leave out -r", printable(name))
	}
	effect, way := "The newest version of each will be deleted.", " `conclave kv undelete` brings each back."
	remove := func(path string, version uint32) error { return kv.Delete(c.Context(), path, version) }
	if kv.Unversioned() {
		effect, way = "Each will be gone for good: the mount keeps no versions.", ""
		remove = func(path string, _ uint32) error { return kv.Purge(c.Context(), path) }
	}
	if err := confirm(c, "%s%s", shown, effect); err != nil {
		return err
	}
	for i, below := range found {
		if err := remove(strings.TrimPrefix(folder+"/"+below, "/"), versions[i]); err != nil {
			return fmt.Errorf("%d of %d are deleted, and then %s has failed: %w", i, len(found), printable(below), err)
		}
	}
	return show(c, map[string]any{"path": name, "deleted": found}, linef("Secrets deleted: %d.%s", len(found), way))
}

func kvUndelete() *cobra.Command {
	return versionsCommand("undelete", "Bring back deleted versions of a secret", "%s is back.",
		func(c *cobra.Command, on *chosen) error { return on.kv.Undelete(c.Context(), on.path, on.versions...) })
}

func kvDestroy() *cobra.Command {
	return withYes(versionsCommand("destroy", "Remove the values of versions for good",
		"Destroyed. `conclave kv metadata purge %s` removes the rest.",
		func(c *cobra.Command, on *chosen) error {
			known, err := on.kv.Describe(c.Context(), on.path)
			if err != nil {
				return err
			}
			if len(on.versions) == 0 {
				on.versions = []uint32{known.Current} // what is shown now, even if a newer one comes meanwhile
			}
			err = confirm(c, "The values of these versions of %s will be gone for good: %s. The newest is %d.",
				printable(on.name), strings.Trim(fmt.Sprint(on.versions), "[]"), known.Current)
			if err != nil {
				return err
			}
			return on.kv.DestroyVersions(c.Context(), on.path, on.versions)
		}))
}
