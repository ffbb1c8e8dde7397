//go:build linux

package vaultimport_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/client/vaultimport"
)

// The production profile rejected every versioned secret without advice, and the dry run predicted
// success because it took the required labels from a mount that did not exist yet.
func TestImportUnderTheProductionProfile(t *testing.T) {
	t.Parallel()
	vault, from := source(t)
	to := clienttest.New(t)
	write := func(c *client.Client, path string, input map[string]any) {
		t.Helper()
		if _, err := c.Call(t.Context(), "write", path, input); err != nil {
			t.Fatalf("%s: %v", path, err)
		}
	}
	run := func(dry bool) *vaultimport.Report {
		t.Helper()
		report, err := vaultimport.Run(t.Context(), from, to, vaultimport.Options{Mounts: []string{"team"}, DryRun: dry})
		if err != nil {
			t.Fatal(err)
		}
		return report
	}
	write(vault, "sys/mounts/team", map[string]any{"type": "kv", "options": map[string]any{"version": "2"}})
	write(vault, "team/data/db", map[string]any{"data": map[string]any{"n": 1}})
	if left := run(true).Left; len(left) != 0 {
		t.Errorf("without the profile, the dry run reports %v", left)
	}

	write(to, "sys/profile", map[string]any{"name": "production"})
	for _, dry := range []bool{true, false} {
		if r := run(dry); r.Copied["secrets"] != 1 || len(r.Left) != 0 || len(r.Notes) != 0 {
			t.Errorf("with DryRun %v, the import reports %+v", dry, r)
		}
	}
	if _, err := to.KV("team").Put(t.Context(), "new", client.Bytes([]byte("a"))); err != nil {
		t.Errorf("a write without labels: %v", err)
	}
}

// Without a ledger, the cluster does not know that a new mount is imported.
func TestProductionProfileWithoutALedger(t *testing.T) {
	t.Parallel()
	to := clienttest.New(t)
	if _, err := to.Call(t.Context(), "write", "sys/profile", map[string]any{"name": "production"}); err != nil {
		t.Fatal(err)
	}
	from := vault(t, map[string]string{
		"sys/mounts":                `{"team/": {"type": "kv", "options": {"version": "2"}}}`,
		"sys/seal-status":           forbidden,
		"sys/auth":                  `{"apps/": {"type": "approle"}}`,
		"sys/mounts/auth/apps/tune": tuned,
		"team/metadata/db":          `{"versions": {"1": {"created_time": "2025-01-01T00:00:00Z"}}}`,
		"team/data/db":              `{"data": {"a": "b"}}`,
	})
	if r := run(t, from, to); r.Copied["secrets"] != 1 || len(r.Left) != 0 {
		t.Errorf("the import reports %+v", r)
	}
}
