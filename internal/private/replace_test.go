//go:build unix

package private

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

func TestConcurrentReplacementsLeaveOneWholeFile(t *testing.T) {
	t.Parallel()
	const size = 1 << 16
	name := filepath.Join(t.TempDir(), "file")
	var writers sync.WaitGroup
	for i := range byte(8) {
		writers.Go(func() {
			if err := Replace(name, bytes.Repeat([]byte{i}, size)); err != nil {
				t.Error(err)
			}
			if got, err := os.ReadFile(name); len(got) != size || bytes.Count(got, got[:1]) != size {
				t.Errorf("read %d bytes, which are not one writer's: %v", len(got), err)
			}
		})
	}
	writers.Wait()
	if info, err := os.Stat(name); err != nil || info.Mode() != 0o600 {
		t.Errorf("the file is not private: %v, %v", info, err)
	}
}

func TestReplaceLeavesNoTemporaryFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for name, age := range map[string]time.Duration{".key.new-CRASHED": 2 * time.Hour, ".key.new-RUNNING": 0, "other": 2 * time.Hour} {
		path, modified := filepath.Join(dir, name), time.Now().Add(-age)
		if err := errors.Join(WriteFile(path, nil), os.Chtimes(path, modified, modified)); err != nil {
			t.Fatal(err)
		}
	}
	if err := errors.Join(Replace(filepath.Join(dir, "key"), nil), MkdirAll(filepath.Join(dir, "directory"))); err != nil {
		t.Fatal(err)
	}
	// Alarms show the unwrapped error, because a random name would make each alarm a new one.
	if err := errors.Unwrap(Replace(filepath.Join(dir, "directory"), nil)); err == nil || strings.Contains(err.Error(), dir) {
		t.Errorf("replacing a directory fails with the cause %v", err)
	}
	left, _ := fs.Glob(os.DirFS(dir), "*")
	if want := []string{".key.new-RUNNING", "directory", "key", "other"}; !slices.Equal(left, want) {
		t.Errorf("the directory has %q, want %q", left, want)
	}
}
