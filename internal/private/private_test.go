package private

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
)

func TestOnlyTheOwnerHasAccess(t *testing.T) {
	t.Parallel()
	open := t.TempDir()
	dir, key := filepath.Join(open, "a", "b"), filepath.Join(open, "key")
	temporary, err := CreateTemp(open, "new-")
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(temporary.Close(), MkdirAll(dir), MkdirAll(dir), WriteFile(key, []byte("first")), WriteFile(key, []byte("2"))); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{dir, filepath.Dir(dir), key, temporary.Name()} {
		if others := othersOf(t, name); others != "" {
			t.Errorf("%s is accessible to %s", name, others)
		}
	}
	if text, err := os.ReadFile(key); string(text) != "2" {
		t.Errorf("the file contains %q: %v", text, err)
	}
	if _, err := Create(key); !errors.Is(err, os.ErrExist) {
		t.Errorf("creating an existing file: %v", err)
	}
	if MkdirAll(key) == nil {
		t.Error("a file is accepted as a directory")
	}
}
