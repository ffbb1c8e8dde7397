//go:build linux

package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// memory returns a name in a tmpfs.
func memory(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "conclave-")
	if err != nil {
		t.Skip("needs a writable tmpfs at /dev/shm")
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return filepath.Join(dir, "values")
}

func TestFiles(t *testing.T) {
	t.Parallel()
	path := memory(t)
	f, err := openFolder(path, nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, values := range []map[string]string{{"A": "1", "B": "2"}, {"A": "3"}} {
		if err := f.write(values); err != nil {
			t.Fatal(err)
		}
		entries, err := os.ReadDir(path)
		if err != nil || len(entries) != len(values) {
			t.Fatalf("%d files are there for %d values: %v", len(entries), len(values), err)
		}
		for name, value := range values {
			text, err := os.ReadFile(filepath.Join(path, name))
			info, _ := os.Stat(filepath.Join(path, name))
			if err != nil || string(text) != value || info.Mode() != 0o600 {
				t.Errorf("%s has %q and the mode %v: %v", name, text, info.Mode(), err)
			}
		}
	}
	if _, err := openFolder(path, nil); err == nil {
		t.Error("another instance takes the same folder, and removes these files at its end")
	}
	f.remove()
	if _, err := os.Stat(path); !os.IsNotExist(err) {
		t.Errorf("the folder is left: %v", err)
	}
}

func TestFoldersThatAreRefused(t *testing.T) {
	t.Parallel()
	open := memory(t)
	if err := os.Mkdir(open, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(open, 0o777); err != nil {
		t.Fatal(err)
	}
	disk, err := os.MkdirTemp(".", "disk-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(disk) })
	for path, why := range map[string]string{open: "other users can write", filepath.Join(disk, "new"): "on a disk", disk: "on a disk"} {
		if _, err := openFolder(path, nil); err == nil || !strings.Contains(err.Error(), why) {
			t.Errorf("%s: %v", path, err)
		}
	}
	if left, err := os.ReadDir(disk); err != nil || len(left) > 0 {
		t.Errorf("a refusal leaves %v: %v", left, err)
	}
}
