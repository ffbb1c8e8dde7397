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

// removedFields returns the fields of a version that kept lacks, and the number of all its fields.
// Version 0 is the latest. It reads only names, so that the writer does not become a reader.
func removedFields(c *cobra.Command, name string, version uint32, kept map[string]any) (removed []string, total int, err error) {
	cluster, err := cli.Connect(c)
	if err != nil {
		return nil, 0, err
	}
	mount, rest := cli.SplitPath(c, name)
	var before struct{ Subkeys cli.Object }
	// The command's context could request an approval.
	err = cli.Request(context.Background(), cluster, "read", cli.TrimSlash(mount)+"/subkeys/"+rest, map[string]uint32{"version": version, "depth": 1}, &before)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(before.Subkeys)), func(key string) bool { return kept[key] != nil }), len(before.Subkeys), err
}

// isConfig reports whether a secret has the name of an app's variables.
func isConfig(c *cobra.Command, name string) bool {
	_, rest := cli.SplitPath(c, name)
	return strings.HasSuffix(rest, "/config")
}

// confirmRemoval asks before a write removes variables of an app. A script needs no request for
// that, because warnOfRemoved follows the write.
func confirmRemoval(c *cobra.Command, name string, kept map[string]any, merge string) error {
	if !cli.MayAsk(c) || !isConfig(c, name) {
		return nil
	}
	removed, _, _ := removedFields(c, name, 0, kept) // the write or warnOfRemoved reports a failure
	if len(removed) == 0 {
		return nil
	}
	effect := cli.Printable(fmt.Sprintf("This removes %s from %s. To keep other variables, use %s.", strings.Join(removed, ", "), name, merge))
	return cli.ConfirmOptional(c, effect, effect+"\nContinue?")
}

// warnOfRemoved reports the fields that a write has dropped.
func warnOfRemoved(c *cobra.Command, name string, written client.Version, kept map[string]any, merge string) {
	if written.Number < 2 {
		return
	}
	removed, total, err := removedFields(c, name, written.Number-1, kept)
	advice := "; `conclave kv rollback` undoes that, and " + merge + " keeps other fields"
	switch {
	case errors.Is(err, client.ErrDenied) && isConfig(c, name):
		cli.Warn(c, "this removed any fields that you did not specify"+advice)
	case len(removed) == 0:
	case isConfig(c, name):
		cli.Warn(c, "this removed "+strings.Join(removed, ", ")+advice)
	default: // Outside an app's config, a field name can itself be a secret.
		cli.Warn(c, fmt.Sprintf("this removed %d of the %d fields of version %d%s", len(removed), total, written.Number-1, advice))
	}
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
	if s, err := kv.Get(c.Context(), old.Path); err == nil {
		current = s
	} else {
		cli.Warn(c, "the latest version cannot be read, and any references that it has may remain; to restore references too, see `conclave env rollback --help`")
	}
	isSame := maps.Equal(current.References(), old.References()) && slices.Equal(current.Files(), old.Files())
	if !isSame || !slices.Equal(current.Includes(), old.Includes()) {
		return fmt.Errorf("version %d has other references, files or shared sets, which this command cannot restore; use `%s`", old.Version, advice.ForApp(path.Dir(old.Path)).Command("env rollback %s", fmt.Sprint(old.Version)))
	}
	return nil
}
