//go:build linux

package adopt

import (
	"os"
	"path/filepath"
	"testing"
)

func TestRemovalIncludesInterruptedWrites(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"a.conf", ".a.conf.new-KILLED", ".b.conf.new-RUNNING"} {
		if err := os.WriteFile(filepath.Join(dir, name), nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	err := removeAll(filepath.Join(dir, "a.conf"))
	if left, _ := os.ReadDir(dir); err != nil || len(left) != 1 || left[0].Name() != ".b.conf.new-RUNNING" {
		t.Errorf("the directory has %v: %v", left, err)
	}
}
