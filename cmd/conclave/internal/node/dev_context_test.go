//go:build linux

package node

import (
	"slices"
	"testing"
)

// A name was free until its context was written, so two clusters that started together took the
// same one.
func TestDevClustersClaimDifferentContexts(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	var names []string
	claim := func(cluster string) (forget func()) {
		name, forget, err := claimDevContext(DevCommand(), cluster)
		if err != nil {
			t.Fatal(err)
		}
		names = append(names, name)
		return forget
	}
	forgetFirst := claim("a")
	defer claim("b")()
	forgetFirst()
	defer claim("c")()
	if want := []string{"conclave-dev", "conclave-dev-2", "conclave-dev"}; !slices.Equal(names, want) {
		t.Errorf("got %q, want %q", names, want)
	}
}
