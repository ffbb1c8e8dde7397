package snapshot

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFetchKeepsTheFileIfTheSnapshotIsDamaged(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for _, name := range []string{"damaged", "good"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	out := filepath.Join(dir, "good")
	err := new(snapshots).fetch(t.Context(), View{Name: "damaged", Location: dir, Size: uint64(len("damaged"))}, out)
	if err == nil || !strings.Contains(err.Error(), "fails verification") {
		t.Errorf("the fetch says: %v", err)
	}
	if got, err := os.ReadFile(out); string(got) != "good" {
		t.Errorf("the file has %q, %v", got, err)
	}
}
