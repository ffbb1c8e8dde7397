//go:build accept && linux

package recovery

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// TestSnapshotByVault saves and restores by Vault's command line.
func TestSnapshotByVault(t *testing.T) {
	t.Parallel()
	program := harness.VaultProgram(t)
	c := harness.Start(t, harness.Options{Nodes: 1})
	authority := filepath.Join(c.Dir, "ca.crt")
	if err := os.WriteFile(authority, []byte(c.Config().CA), 0o600); err != nil {
		t.Fatal(err)
	}
	vault := func(args ...string) string {
		t.Helper()
		x := exec.CommandContext(t.Context(), program, args...)
		x.Dir = c.Dir
		x.Env = append(os.Environ(), "HOME="+c.Dir, "VAULT_ADDR="+c.Nodes[0].HTTP(), "VAULT_CACERT="+authority, "VAULT_TOKEN="+c.RootToken)
		out, err := x.CombinedOutput()
		if err != nil {
			t.Fatalf("vault %s: %v\n%s", strings.Join(args, " "), err, out)
		}
		return string(out)
	}
	vault("kv", "put", "secret/app", "user=shop")
	vault("operator", "raft", "snapshot", "save", "monday.snap")
	vault("kv", "metadata", "delete", "secret/app")
	vault("operator", "raft", "snapshot", "restore", "monday.snap")
	if got := strings.TrimSpace(vault("kv", "get", "-field=user", "secret/app")); got != "shop" {
		t.Errorf("after the restore the secret is %q", got)
	}
	vault("operator", "raft", "snapshot", "restore", "-force", "monday.snap")
	if out := c.Run("", "operator", "snapshot", "verify", filepath.Join(c.Dir, "monday.snap")); !strings.Contains(out, "saved by this cluster") {
		t.Errorf("conclave says of the archive: %s", out)
	}
}
