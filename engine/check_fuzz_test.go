package engine_test

import (
	"path"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

// A path that is accepted has no other spelling: what was authorised is what is used.
func FuzzPath(f *testing.F) {
	for _, p := range []string{"secret/data/app", "a/../b", "a//b", "a/%2e%2e/b", "a/b/", "ä ö/ü", "a\\b", "a/\u202eb", "\xff"} {
		f.Add(p)
	}
	f.Fuzz(func(t *testing.T, p string) {
		if engine.CheckPath(p) == nil && (path.Clean("/"+p) != "/"+p || strings.ContainsAny(p, "\x00\n\x1b")) {
			t.Errorf("%q is accepted", p)
		}
		if engine.CheckPlainPath(p) == nil && (engine.CheckPath(p) != nil || strings.ContainsAny(p, "\\%") || strings.Contains("/"+p, "/ ")) {
			t.Errorf("%q is accepted as plain", p)
		}
	})
}
