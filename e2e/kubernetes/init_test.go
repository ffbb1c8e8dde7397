//go:build accept && linux

package kubernetes

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// The program env stands in for kubectl exec.
func TestInitThroughACommand(t *testing.T) {
	t.Parallel()
	c := harness.New(t, harness.Options{Nodes: 1})
	through := "/usr/bin/env PATH=" + filepath.Dir(harness.Binary(t, harness.Build{}))
	initialize := func(command, want string) {
		t.Helper()
		_, err := c.Try("", "operator", "init", "--data-dir", c.Nodes[0].Dir, "--out", t.TempDir(), "--exec", command, "--yes")
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("--exec %q: %v", command, err)
		}
	}
	initialize("/bin/echo a banner before the relay", "without a terminal")
	initialize("/bin/false", "did not connect")
	initialize("/missing/kubectl exec", "cannot run")
	initialize(`ssh "n 1"`, "without quotes")

	status := func(want string) {
		t.Helper()
		if out, err := c.Try("", "operator", "status", "--data-dir", c.Nodes[0].Dir); !strings.Contains(fmt.Sprint(out, err), want) || strings.Contains(out, "token revoke") {
			t.Errorf("the local status: %s%v", out, err)
		}
	}
	status("belongs to no cluster yet")
	c.Init("--unseal", "--exec", through)
	c.AwaitReady()
	status("Leader")
	c.Run("value", "kv", "put", "secret/app", "key=-")
	initialize(through, "already belongs to a cluster")
}
