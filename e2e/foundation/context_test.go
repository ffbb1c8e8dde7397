//go:build accept && linux

package foundation

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// "operator init" saved the address of the first node, and the context failed together with it.
func TestFirstOperatorOutlivesTheFirstNode(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	c.Nodes[0].Kill()
	c.Run("", "kv", "put", "secret/app", "user=app")
	c.Run("", "operator", "remove", c.Nodes[0].ID, "--yes")
	if got := c.Run("", "kv", "get", "secret/app", "--field", "user"); strings.TrimSpace(got) != "app" {
		t.Errorf("got %q", got)
	}
}
