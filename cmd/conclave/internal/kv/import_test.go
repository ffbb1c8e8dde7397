package kv

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/client/vaultimport"
)

func TestImportsFromStoresNameTheFlagThatAcceptsOmissions(t *testing.T) {
	t.Parallel()
	for _, c := range []*cobra.Command{importVaultCommand(), importAWSCommand(), importAzureCommand(), importInfisicalCommand(), importKubernetesCommand()} {
		c.SetErr(io.Discard)
		if err := checkAllImported(c, 1); err == nil || !strings.Contains(err.Error(), "--allow-incomplete") {
			t.Errorf("%s: got %v", c.Name(), err)
		}
		if err := errors.Join(c.Flags().Set("allow-incomplete", "true"), checkAllImported(c, 1)); err != nil {
			t.Errorf("%s: %v", c.Name(), err)
		}
	}
}

func TestDescribeImport(t *testing.T) {
	t.Parallel()
	open, other := vaultimport.Left{Path: "a", Reason: "b", Urgent: true}, vaultimport.Left{Path: "c", Reason: "d"}
	const first, rest = "\nDisabled at the source, but able to log in here:\n  a: b\n", "\nNot imported:\n  c: d\n"
	for want, left := range map[string][]vaultimport.Left{"": nil, first: {open}, rest: {other}, first + rest: {open, other}} {
		if d := cmp.Diff(want, describeImport(&vaultimport.Report{Left: left}, false, "").String()); d != "" {
			t.Error(d)
		}
	}
}
