//go:build unix

package private

import (
	"os"
	"testing"
)

func othersOf(t *testing.T, name string) string {
	info, err := os.Stat(name)
	if err != nil {
		t.Fatal(err)
	}
	if others := info.Mode().Perm() & 0o077; others != 0 {
		return others.String()
	}
	return ""
}
