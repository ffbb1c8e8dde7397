package server

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/operate/member"
)

// A node that went back to an earlier version would misread what the others have written since.
func TestEarlierVersionDoesNotStart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := new(identity).adopt(dir, member.NewestFormat+1); err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(dir, identityFile)
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(file, []byte(strings.Replace(string(b), Version, "7.8.9", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := loadIdentity(dir); err == nil || !strings.Contains(err.Error(), "install version 7.8.9 or later") {
		t.Error(err)
	}
}
