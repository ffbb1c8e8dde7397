//go:build linux

package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

var currentPackage = sync.OnceValues(func() (string, error) {
	if file := os.Getenv("CONCLAVE_TEST_PACKAGE"); file != "" {
		return file, nil
	}
	return BuildPackage(Root(), filepath.Join(Root(), "bin", "e2e", "package", filepath.Base(os.Args[0])), `deploy/package/build "$0"`)
})

// Package builds what make package builds, unless CONCLAVE_TEST_PACKAGE names a file.
func Package(t testing.TB) string {
	t.Helper()
	file, err := currentPackage()
	if err != nil {
		t.Fatal(err)
	}
	return file
}

// BuildPackage runs a script in source that writes a Debian package to target, which is its $0.
func BuildPackage(source, target, script string, args ...string) (string, error) {
	c := exec.Command("bash", append([]string{"-ec", `rm -f "$0"/*.deb; ` + script + `; mv "$0"/*.deb "$0/conclave.deb"`, target}, args...)...)
	c.Dir = source
	if out, err := c.CombinedOutput(); err != nil {
		return "", fmt.Errorf("building the package: %w\n%s", err, out)
	}
	return filepath.Join(target, "conclave.deb"), nil
}
