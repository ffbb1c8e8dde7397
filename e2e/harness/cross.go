//go:build linux

package harness

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/instrument"
)

var (
	arm64   = sync.OnceValues(func() (string, error) { return compile("arm64", product, nil, "GOARCH=arm64", "CGO_ENABLED=0") })
	windows = sync.OnceValues(func() (string, error) {
		return compile("wine", product, adaptToWine, "GOOS=windows", "GOARCH=amd64", "CGO_ENABLED=0")
	})
)

// emulated returns a script that runs the arm64 build, so that the machine needs no binfmt_misc
// entry.
func emulated(t testing.TB) string {
	t.Helper()
	if _, err := exec.LookPath("qemu-aarch64"); err != nil {
		t.Skip("needs qemu-aarch64 (Debian package qemu-user)")
	}
	binary, err := arm64()
	script := filepath.Join(t.TempDir(), "conclave")
	if err := errors.Join(err, os.Symlink(binary, script+".arm64"), os.Symlink(filepath.Join(Root(), "e2e/harness/testdata/qemu.sh"), script)); err != nil {
		t.Fatal(err)
	}
	return script
}

// WineBinary returns the path of the Windows build with the workarounds in testdata/wine.
func WineBinary(t testing.TB) string {
	t.Helper()
	binary, err := windows()
	if err != nil {
		t.Fatal(err)
	}
	return binary
}

func adaptToWine(dir string) (b instrument.Build, err error) {
	run := filepath.Join(Root(), "cmd/conclave/internal/run")
	original, adapted := filepath.Join(run, "agent_windows.go"), filepath.Join(dir, "agent_windows.go.txt")
	source, err := os.ReadFile(original)
	if err != nil {
		return b, err
	}
	if err := os.WriteFile(adapted, bytes.ReplaceAll(source, []byte("svc.IsWindowsService()"), []byte("isWineService()")), 0o600); err != nil {
		return b, err
	}
	overlay, err := instrument.WriteOverlay(dir, map[string]string{
		original:                      adapted,
		filepath.Join(run, "wine.go"): filepath.Join(Root(), "e2e/harness/testdata/wine/wine.go"),
	})
	return instrument.Build{Flags: []string{"-overlay", overlay, "-ldflags=-w -checklinkname=0"}}, err
}
