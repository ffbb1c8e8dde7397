//go:build linux

package package_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/version"
)

// Without a tag every commit was packaged as 0.1.0, which apt does not treat as an upgrade.
func TestPackageVersionFollowsTheReleases(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("dpkg"); err != nil {
		t.Skip("needs dpkg (Debian package dpkg)")
	}
	dir := t.TempDir()
	// The function stands in for the compiler, and reports what nfpm would be given.
	build := exec.CommandContext(t.Context(), "bash", "-c",
		`go() { [ "$1" != tool ] || echo "$PACKAGE_VERSION"; }; export -f go; exec bash ./build "$0"`, filepath.Join(dir, "dist"))
	build.Env = append(os.Environ(), "VERSION=", "ARCH=none")
	out, err := build.CombinedOutput()
	got := strings.TrimSpace(string(out))
	if err != nil || strings.ReplaceAll(got, "~", "-") != version.Number {
		t.Fatalf("the package has the version %q, want %s: %v", got, version.Number, err)
	}
	release, _, _ := strings.Cut(version.Number, "-")
	for relation, other := range map[string]string{"gt": "0.2.0", "le": release} {
		if err := exec.CommandContext(t.Context(), "dpkg", "--compare-versions", got, relation, other).Run(); err != nil {
			t.Errorf("%s %s %s: %v", got, relation, other, err)
		}
	}
}

func TestManifestHasNoPlaceholderAddress(t *testing.T) {
	t.Parallel()
	manifest, err := os.ReadFile("nfpm.yaml")
	if err != nil || strings.Contains(string(manifest), ".example") {
		t.Errorf("nfpm.yaml is unreadable or has an address in .example: %v", err)
	}
}
