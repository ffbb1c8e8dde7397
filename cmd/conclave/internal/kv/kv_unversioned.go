package kv

import (
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// What `conclave kv` does in another way at mounts of version 1, where a secret has the version 0
// and nothing brings back what was deleted.

func deleteUnversioned(c *cobra.Command, on *chosen) error {
	warnOfMark(c, on.name)
	if err := cli.Confirm(c, "This permanently deletes %s, because its mount is not versioned.", cli.Printable(on.name)); err != nil {
		return err
	}
	on.done = cli.Linef("Permanently deleted %s.", cli.Printable(on.name))
	return on.kv.Purge(c.Context(), on.path)
}

// replace writes a value in the place of one that was read. Without versions there is no
// check-and-set, so the secret is read once more: only a write in that last moment is lost.
func replace(c *cobra.Command, kv *client.KV, old *client.Secret, value client.Value) (client.Version, error) {
	if old.Version != 0 {
		return kv.Put(c.Context(), old.Path, value, client.CheckAndSet(old.Version))
	}
	if err := unchanged(c, kv, old); err != nil {
		return client.Version{}, err
	}
	return kv.Put(c.Context(), old.Path, value)
}

func unchanged(c *cobra.Command, kv *client.KV, old *client.Secret) error {
	now, err := kv.Get(c.Context(), old.Path)
	if err == nil && string(now.Bytes()) != string(old.Bytes()) {
		err = errors.New("the secret was modified concurrently")
	}
	return err
}

// copyUnversioned copies a secret that has no versions, to a mount of either kind.
func copyUnversioned(c *cobra.Command, from, to *chosen, moves bool) error {
	s, err := from.kv.Get(c.Context(), from.path)
	if err != nil {
		return err
	}
	version, err := to.kv.Put(c.Context(), to.path, s.Value(), client.CheckAndSet(0))
	switch {
	case errors.Is(err, client.ErrUnversioned):
		err = createUnversioned(c, to, s.Value())
	case errors.Is(err, client.ErrCheckAndSet):
		err = errTaken
	}
	if errors.Is(err, client.ErrLabelsMissing) {
		return fmt.Errorf("%w; the source has no labels, so set them on the destination with `conclave kv metadata put %s`, and retry", err, cli.Printable(to.name))
	}
	if err == nil && moves {
		if err = unchanged(c, from.kv, s); err == nil {
			err = from.kv.Purge(c.Context(), from.path)
		}
		if err != nil {
			return fmt.Errorf("the secret was copied, but %s was not deleted: %w", cli.Printable(from.name), err)
		}
	}
	return showVersion(c, to.name, version, err)
}

// createUnversioned writes a secret where there is none.
func createUnversioned(c *cobra.Command, to *chosen, value client.Value) error {
	_, err := to.kv.Get(c.Context(), to.path)
	switch {
	case err == nil:
		return errors.New("a secret already exists at the destination; remove it with `conclave kv delete`")
	case errors.Is(err, client.ErrNotFound):
		_, err = to.kv.Put(c.Context(), to.path, value)
	}
	return err
}
