//go:build linux

package snapshot

import (
	"strings"
	"testing"
)

// A rehearsal listed what it left out, and then reported success.
func TestRehearsalFailsIfAnythingIsLeftOut(t *testing.T) {
	t.Parallel()
	counts := contents{Mounts: 1, Records: 2}
	if err := (inventory{contents: counts}).compare(counts); err != nil {
		t.Error(err)
	}
	if err := (inventory{contents: counts, Left: []string{"pki: unknown"}}).compare(counts); err == nil || !strings.Contains(err.Error(), "pki: unknown") {
		t.Errorf("with a mount left out: %v", err)
	}
	if err := (inventory{contents: counts}).compare(contents{Mounts: 1, Records: 1}); err == nil {
		t.Error("it passes although a record is missing")
	}
}
