//go:build accept && linux

package lost

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

func TestSearchNamesTheLogOfAReplacedNode(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 2})
	w, n := &world{T: t, Client: c.Client(c.Nodes[0]), cluster: c}, c.Nodes[1]
	gaps := func(since time.Time) string {
		return fmt.Sprint(w.do("read", "sys/audit-search", fields{"since": since})["gaps"])
	}
	began := time.Now()
	if got := gaps(began); strings.Contains(got, "node") {
		t.Fatalf("a new cluster has gaps: %s", got)
	}
	c.Run("", "operator", "remove", n.ID, "--yes")
	removed := time.Now()
	if n.Running() {
		n.Kill()
	}
	check(t, os.RemoveAll(n.Dir))
	n.Start()
	n.AwaitSetup()
	c.Run(c.Run("", "operator", "join-token", n.ID), "operator", "join", "--data-dir", n.Dir)
	n.AwaitReady()
	if got := gaps(began); !strings.Contains(got, "node:"+n.ID+" reason:it was removed or replaced") {
		t.Errorf("the gaps are %s", got)
	}
	if got := gaps(removed.Add(time.Minute)); strings.Contains(got, "replaced") {
		t.Errorf("a later period has the gaps %s", got)
	}
}
