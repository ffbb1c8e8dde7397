package kv

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/client/vaultimport"
)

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
