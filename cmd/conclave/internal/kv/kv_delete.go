package kv

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// chosen are versions of a secret; none means the newest.
type chosen struct {
	kv         *client.KV
	name, path string // with and without the mount
	versions   []uint32
	done       cli.Line // the confirmation
}

// versionNames names versions in a sentence.
func versionNames(versions []uint32) string {
	switch len(versions) {
	case 0:
		return "the latest version"
	case 1:
		return "version " + versionList(versions)
	}
	return "versions " + versionList(versions)
}

func versionList(versions []uint32) string {
	return strings.ReplaceAll(strings.Trim(fmt.Sprint(versions), "[]"), " ", ",")
}

// undeleteHint names the command that restores versions.
func undeleteHint(name string, versions []uint32) string {
	command := "conclave kv undelete " + advice.Quote(cli.Printable(name))
	if len(versions) > 0 {
		command += " --versions " + versionList(versions)
	}
	return "To restore, run `" + command + "`."
}

// versionsCommand acts on the newest version of a secret, or on those of --versions.
func versionsCommand(use, short string, act func(c *cobra.Command, on *chosen) error) *cobra.Command {
	var versions []uint
	c := &cobra.Command{
		Use: use + " PATH", Short: short, Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: fmt.Sprintf("  conclave kv %s secret/app/db\n  conclave kv %s secret/app/db --versions 2,3", use, use),
		RunE: func(c *cobra.Command, args []string) error {
			on := &chosen{name: args[0], versions: []uint32{}}
			for _, v := range versions {
				if v == 0 || v > math.MaxUint32 {
					return cli.Usagef("--versions must be a list of version numbers, such as 2,3")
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
			return cli.Show(c, map[string]any{"path": on.name, "versions": on.versions}, on.done)
		},
	}
	c.Flags().UintSliceVar(&versions, "versions", nil, "`versions` to act on (default: the latest)")
	c.Flags().Lookup("versions").DefValue = "" // or the help adds "(default [])"
	return c
}

func kvDelete() *cobra.Command {
	c := versionsCommand("delete", "Soft-delete versions of a secret",
		func(c *cobra.Command, on *chosen) error {
			on.done = cli.Linef("Deleted %s of %s. %s", versionNames(on.versions), cli.Printable(on.name), undeleteHint(on.name, on.versions))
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
			return deleteBelow(c, cli.TrimSlash(args[0]))
		}
		return one(c, args)
	}
	c.MarkFlagsMutuallyExclusive("recursive", "versions")
	return cli.WithYes(c)
}

func deleteBelow(c *cobra.Command, name string) error {
	kv, folder, err := folderAt(c, name)
	if err != nil {
		return err
	}
	var found []string
	var all []doomed
	shown := cli.NewTable("SECRET", "VERSION")
	for e, err := range kv.ListAll(c.Context(), folder) {
		if err != nil {
			return err
		}
		if !e.Deleted && e.Version != 0 || kv.Unversioned() {
			found, all = append(found, e.Name), append(all, doomed{e.Name, strings.TrimPrefix(folder+"/"+e.Name, "/"), e.Version})
			shown.Add(name+"/"+e.Name, cli.FormatNonZero(e.Version))
		}
	}
	if len(found) == 0 {
		return fmt.Errorf("no secrets to delete under %s; omit -r to delete a single secret", cli.Printable(name))
	}
	effect, way := "This deletes the latest version of each secret.", " Run `conclave kv undelete` to restore one."
	if kv.Unversioned() {
		effect, way = "This permanently deletes each secret, because the mount is not versioned.", ""
	}
	if err := cli.Confirm(c, "%s%s", shown, effect); err != nil {
		return err
	}
	if err := removeAll(c.Context(), kv, all); err != nil {
		return err
	}
	return cli.Show(c, map[string]any{"path": name, "deleted": found}, cli.Linef("Deleted %s under %s/.%s", cli.Plural(len(found), "secret"), cli.Printable(name), way))
}

// doomed is a secret to delete, with the version that was shown, even if a newer one comes
// meanwhile.
type doomed struct {
	name, path string // in the directory, and in the mount
	version    uint32
}

// deleter is the part of client.KV that removeAll uses.
type deleter interface {
	Unversioned() bool
	BatchWrite(context.Context, *client.Batch) ([]client.Version, error)
	Delete(ctx context.Context, path string, versions ...uint32) error
	Purge(ctx context.Context, path string) error
}

// batchSize is the most writes that a request can have.
const batchSize = 256

// removeAll repeats rejected removals while others succeed, because a secret can be removed only
// after the variables that refer to it.
func removeAll(ctx context.Context, kv deleter, all []doomed) error {
	for removed, rest := 0, all; len(rest) > 0; {
		var rejected []doomed
		var failure error
		for batch := range slices.Chunk(rest, batchSize) {
			if removeTogether(ctx, kv, batch) {
				removed += len(batch)
				continue
			}
			for _, s := range batch {
				err := removeOne(ctx, kv, s)
				if err == nil {
					removed++
					continue
				}
				rejected, failure = append(rejected, s), fmt.Errorf("failed at %s: %w", cli.Printable(s.name), err)
				if !errors.Is(err, client.ErrPrecondition) {
					return fmt.Errorf("deleted %d of %d secrets, then %w", removed, len(all), failure)
				}
			}
		}
		if len(rejected) == len(rest) {
			return fmt.Errorf("deleted %d of %d secrets, then %w", removed, len(all), failure)
		}
		rest = rejected
	}
	return nil
}

// removeTogether reports whether it has removed all secrets. A batch fails as a whole, so only
// single requests can say which secret is in the way.
func removeTogether(ctx context.Context, kv deleter, all []doomed) bool {
	if kv.Unversioned() || len(all) == 1 {
		return false
	}
	var batch client.Batch
	for _, s := range all {
		batch.Delete(s.path, s.version)
	}
	_, err := kv.BatchWrite(ctx, &batch)
	return err == nil
}

func removeOne(ctx context.Context, kv deleter, s doomed) error {
	if kv.Unversioned() {
		return kv.Purge(ctx, s.path)
	}
	return kv.Delete(ctx, s.path, s.version)
}

func kvUndelete() *cobra.Command {
	return versionsCommand("undelete", "Restore soft-deleted versions of a secret",
		func(c *cobra.Command, on *chosen) error {
			if err := on.kv.Undelete(c.Context(), on.path, on.versions...); err != nil {
				return err
			}
			on.done = cli.Linef("Undeleted %s of %s.", versionNames(on.versions), cli.Printable(on.name))
			// The metadata only improves the message, and the caller may not be allowed to read it.
			if known, err := on.kv.Describe(c.Context(), on.path); err == nil {
				on.done = undeletedText(on, known)
			}
			return nil
		})
}

// undeletedText reports the resulting state, because undeleting a version that is not deleted also
// succeeds.
func undeletedText(on *chosen, known *client.Description) cli.Line {
	var readable, deleted, destroyed []uint32
	for _, v := range known.Versions {
		selected := slices.Contains(on.versions, v.Number) || len(on.versions) == 0 && v.Number == known.Current
		switch {
		case v.Gone() && !v.Destroyed:
			deleted = append(deleted, v.Number)
		case selected && v.Destroyed:
			destroyed = append(destroyed, v.Number)
		case selected:
			readable = append(readable, v.Number)
		}
	}
	var lines []string
	if readable != nil {
		lines = append(lines, fmt.Sprintf("%s is readable at %s.", cli.Printable(on.name), versionNames(readable)))
	}
	if destroyed != nil {
		lines = append(lines, fmt.Sprintf("Destroyed permanently, so not restored: %s.", versionNames(destroyed)))
	}
	if deleted != nil {
		lines = append(lines, fmt.Sprintf("Still deleted: %s. %s", versionNames(deleted), undeleteHint(on.name, deleted)))
	}
	return cli.Line(strings.Join(lines, "\n"))
}

func kvDestroy() *cobra.Command {
	return cli.WithYes(versionsCommand("destroy", "Permanently destroy versions of a secret",
		func(c *cobra.Command, on *chosen) error {
			known, err := on.kv.Describe(c.Context(), on.path)
			if err != nil {
				return err
			}
			if len(on.versions) == 0 {
				on.versions = []uint32{known.Current} // what is shown now, even if a newer one comes meanwhile
			}
			err = cli.Confirm(c, "This permanently destroys these versions of %s: %s. The latest version is %d.",
				cli.Printable(on.name), strings.Trim(fmt.Sprint(on.versions), "[]"), known.Current)
			if err != nil {
				return err
			}
			on.done = cli.Linef("Destroyed %s of %s. Run `conclave kv metadata purge` to remove the whole secret.", versionNames(on.versions), cli.Printable(on.name))
			return on.kv.DestroyVersions(c.Context(), on.path, on.versions)
		}))
}
