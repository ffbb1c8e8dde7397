//go:build linux

package vaultimport_test

import (
	"strings"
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
	const advice = "`conclave mount labels team --require ''`, import again, and then run `conclave mount labels team --require class,owner,environment`"
	for _, dry := range []bool{true, false} {
		if left := run(dry).Left; len(left) != 2 || !strings.HasSuffix(left[0].Reason, advice) || !strings.HasSuffix(left[1].Path, "/db") {
			t.Errorf("with DryRun %v, the import reports %v", dry, left)
		}
	}
	write(to, "sys/labels/team", map[string]any{"required": []string{}})
	if report := run(false); report.Copied["secrets"] != 1 || len(report.Left) != 0 {
		t.Errorf("after following the advice, it copied %v and reports %v", report.Copied, report.Left)
	}
	write(to, "sys/labels/team", map[string]any{"required": []string{"class", "owner", "environment"}})
	write(vault, "team/data/db", map[string]any{"data": map[string]any{"n": 2}})
	if report := run(false); report.Copied["versions"] != 1 || len(report.Left) != 0 {
		t.Errorf("after the requirement is restored, it copied %v and reports %v", report.Copied, report.Left)
	}
}
