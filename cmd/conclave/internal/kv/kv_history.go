package kv

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

func kvHistory() *cobra.Command {
	return &cobra.Command{
		Use: "history PATH", Short: "List the versions of a secret and their authors", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: "  conclave kv history secret/app/db",
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			known, err := kv.Describe(c.Context(), path)
			if err != nil {
				return err
			}
			all, t := []written{}, cli.NewTable("VERSION", "CREATED", "CREATED BY", "STATE")
			for _, v := range slices.Backward(known.Versions) {
				all = append(all, written{args[0], v})
				t.Add(cli.FormatNonZero(v.Number), cli.FormatTime(v.Created), v.CreatedBy, stateOf(v))
			}
			return cli.Show(c, all, t.Or(cli.Line("The secret has metadata but no versions.")))
		},
	}
}

func kvRollback() *cobra.Command {
	var version uint32
	c := &cobra.Command{
		Use: "rollback PATH", Short: "Restore an earlier version as a new version", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: "  conclave kv rollback secret/app/db\n  conclave kv rollback secret/app/db --version 3",
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			known, err := kv.Describe(c.Context(), path)
			if err != nil {
				return err
			}
			old, err := earlier(c, kv, path, version, known.Current)
			if err != nil {
				return err
			}
			if err := checkSameReferences(c, kv, old); err != nil {
				return err
			}
			written, err := kv.Put(c.Context(), path, old.Value(), client.CheckAndSet(known.Current))
			if err != nil {
				return err
			}
			if err := checkSameReferences(c, kv, old); err != nil { // a deleted version kept its own
				return fmt.Errorf("the rollback is incomplete: %w", err)
			}
			return showVersion(c, args[0], written, nil)
		},
	}
	c.Flags().Uint32Var(&version, "version", 0, "`version` to restore (default: the previous one)")
	return c
}

// earlier reads the version that is wanted, or else the one before another.
func earlier(c *cobra.Command, kv *client.KV, path string, wanted, before uint32) (*client.Secret, error) {
	if wanted == 0 && before < 2 {
		return nil, errors.New("there is no earlier version")
	}
	return kv.GetVersion(c.Context(), path, cmp.Or(wanted, before-1))
}

// difference is a field that differs between two versions. A value of bytes has no key.
type difference struct {
	Key    string          `json:"key"`
	Change string          `json:"change"`
	Old    json.RawMessage `json:"old,omitempty"`
	New    json.RawMessage `json:"new,omitempty"`
}

func kvDiff() *cobra.Command {
	var from, to uint32
	var values bool
	c := &cobra.Command{
		Use: "diff PATH", Short: "Show which fields differ between two versions", Args: cli.Positional("PATH"), ValidArgsFunction: cli.CompletePath,
		Example: "  conclave kv diff secret/app/db\n  conclave kv diff secret/app/db --from 2 --to 5 --show",
		RunE: func(c *cobra.Command, args []string) error {
			kv, path, err := secretAt(c, args[0])
			if err != nil {
				return err
			}
			after, err := kv.GetVersion(c.Context(), path, to)
			if err != nil {
				return err
			}
			before, err := earlier(c, kv, path, from, after.Version)
			if err != nil {
				return err
			}
			all := differences(fieldsOf(before), fieldsOf(after))
			t := cli.NewTable("KEY", "CHANGE", fmt.Sprint("VERSION ", before.Version), fmt.Sprint("VERSION ", after.Version))
			for _, d := range all {
				if !values {
					d.Old, d.New = nil, nil
				}
				t.Add(cmp.Or(d.Key, "(bytes, in base64)"), d.Change, string(d.Old), string(d.New))
			}
			return cli.Show(c, all, t.Or(cli.Linef("Versions %d and %d have the same value.", before.Version, after.Version)))
		},
	}
	c.Flags().Uint32Var(&from, "from", 0, "older `version` (default: the one before --to)")
	c.Flags().Uint32Var(&to, "to", 0, "newer `version` (default: the latest)")
	c.Flags().BoolVar(&values, "show", false, "also print the values")
	return c
}

// fieldsOf spells each field in one way, whichever client has written it.
func fieldsOf(s *client.Secret) map[string][]byte {
	values, all := map[string]any{}, map[string][]byte{}
	if !s.IsObject() || s.DecodeNumbers(&values) != nil {
		values = map[string]any{"": s.Bytes()}
	}
	for name, text := range s.References() {
		values[name] = map[string]string{"reference": text}
	}
	for key, value := range values {
		var b bytes.Buffer
		_ = plainjson.Write(&b, value, "") // what was decoded encodes
		all[key] = bytes.TrimSpace(b.Bytes())
	}
	return all
}

func differences(before, after map[string][]byte) []*difference {
	all, both := []*difference{}, maps.Clone(before)
	maps.Copy(both, after)
	for _, key := range slices.Sorted(maps.Keys(both)) {
		d := &difference{key, "changed", before[key], after[key]}
		switch {
		case bytes.Equal(d.Old, d.New):
			continue
		case d.Old == nil:
			d.Change = "added"
		case d.New == nil:
			d.Change = "removed"
		}
		all = append(all, d)
	}
	return all
}
