//go:build accept && linux

package compat

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	traffic "github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// The first release does not read the journal. So it refuses a node that was killed, and takes one
// that has stopped cleanly with all its entries.
func TestFirstReleaseAndTheJournal(t *testing.T) {
	t.Parallel()
	testsize.FullOnly(t, "it builds release 0.1.0")
	old, today := releases[0].build(), harness.Build{}
	c := harness.Start(t, harness.Options{Build: old})
	m, n := &mixed{T: t, cluster: c}, c.Nodes[0]
	c.AwaitVoters()
	m.change(n, today, n.AwaitReady)
	w := traffic.NewWrites(c.Client(n).KV(""))
	// With one follower down, the writes are on n and on one other node.
	behind, other := c.Nodes[1], c.Nodes[2]
	behind.Stop()
	for i := range 20 {
		if err := w.Do(t.Context(), 0, i); err != nil {
			t.Fatal(err)
		}
	}
	n.Kill()
	other.Kill()

	refuses := func() {
		t.Helper()
		if m.change(n, old, func() {}); n.ExitCode() == 0 {
			t.Error("the release goes on without the entries of the journal")
		}
	}
	refuses()
	m.logged(n, "this version knows 1: run the newer version")
	// The log keeps it out by itself, too.
	file := filepath.Join(n.Dir, "node.json")
	identity, err := os.ReadFile(file)
	if err == nil {
		err = os.WriteFile(file, regexp.MustCompile(`"format": \d+`).ReplaceAll(identity, []byte(`"format": 1`)), 0o600)
	}
	refuses()
	if err := errors.Join(err, os.WriteFile(file, identity, 0o600)); err != nil {
		t.Fatal(err)
	}

	// Each time, n alone can give the writes to the cluster.
	m.change(n, today, behind.Start)
	c.Unseal()
	c.AwaitReady()
	behind.Stop()
	other.Start()
	other.AwaitReady()
	for i := range 20 {
		if err := w.Do(t.Context(), 1, i); err != nil {
			t.Fatal(err)
		}
	}
	other.Kill()
	m.change(n, old, behind.Start)
	c.Unseal()
	c.AwaitReady()
	if lost, err := w.Lost(t.Context(), c.Client(n).KV("")); err != nil || len(lost) > 0 {
		t.Errorf("the release lacks %d writes after a clean stop: %v", len(lost), err)
	}
}
