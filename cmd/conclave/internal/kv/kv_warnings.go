package kv

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// confirmRemoval confirms a write that removes variables of an app, or of which that is unknown. It
// reads only names, so that the writer does not become a reader.
func confirmRemoval(c *cobra.Command, name string, kept map[string]any, merge string) error {
	mount, rest := cli.SplitPath(c, name)
	if cli.HasYes(c) || !strings.HasSuffix(rest, "/config") {
		return nil
	}
	cluster, err := cli.Connect(c)
	if err != nil {
		return err
	}
	var before struct{ Subkeys cli.Object }
	// The command's context could request an approval.
	err = cli.Request(context.Background(), cluster, "read", cli.TrimSlash(mount)+"/subkeys/"+rest, map[string]uint32{"depth": 1}, &before)
	removed := slices.DeleteFunc(slices.Sorted(maps.Keys(before.Subkeys)), func(key string) bool { _, has := kept[key]; return has })
	switch {
	case errors.Is(err, client.ErrDenied):
		return cli.Confirm(c, "You cannot list the variables of %s, and this removes any that it does not name. To keep them, use %s.", cli.Printable(name), merge)
	case errors.Is(err, client.ErrNotFound), errors.Is(err, client.ErrPrecondition): // it has no fields
		return nil
	case err != nil || len(removed) == 0:
		return err
	}
	return cli.Confirm(c, "This removes %s from %s. To keep other variables, use %s.", cli.Printable(strings.Join(removed, ", ")), cli.Printable(name), merge)
}

// warnOfReferences names the variables that are not among the fields of a secret.
func warnOfReferences(c *cobra.Command, s *client.Secret) {
	if s.PreviewOf() != "" {
		cli.Warn(c, "this preview has only its overrides; `conclave env` with --preview includes the other variables")
	}
	if names := slices.Sorted(maps.Keys(s.References())); len(names) > 0 {
		cli.Warn(c, "this command omits and does not change the references "+strings.Join(names, ", ")+"; use `conclave env`")
	}
}

// checkSameReferences rejects a rollback that would restore only a part of a version, because a
// write keeps the current references. Only an app's config can have any.
func checkSameReferences(c *cobra.Command, kv *client.KV, old *client.Secret) error {
	if !strings.HasSuffix(old.Path, "/config") {
		return nil
	}
	current := new(client.Secret)
	if s, err := kv.Get(c.Context(), old.Path); err == nil { // otherwise, the check after the write finds them
		current = s
	}
	isSame := maps.Equal(current.References(), old.References()) && slices.Equal(current.Files(), old.Files())
	if !isSame || !slices.Equal(current.Includes(), old.Includes()) {
		return fmt.Errorf("version %d has other references, files or shared sets, which this command cannot restore; use `%s`", old.Version, advice.ForApp(path.Dir(old.Path)).Command("env rollback %s", fmt.Sprint(old.Version)))
	}
	return nil
}
