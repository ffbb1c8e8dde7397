package kv

import (
	"errors"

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
