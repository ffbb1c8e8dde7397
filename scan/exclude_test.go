package scan

import (
	"path/filepath"
	"strings"
	"testing"
)

// Patterns were compared as written with the paths of findings, so a relative pattern matched
// nothing outside a repository, and an absolute one nothing inside.
func TestPatternsAreResolvedLikePaths(t *testing.T) {
	dir := writeFiles(t, filepath.Join(t.TempDir(), "copy[1]"), map[string]string{
		"src/fixtures/a": githubToken(1), "src/b": githubToken(2), "lib/src/c": githubToken(3),
	})
	for _, c := range []struct{ root, from, pattern, want string }{
		{"", ".", "src/fixtures", "cb"},
		{"", ".", "./*/fixtures/", "cb"},
		{"", "lib", "../src", "c"},
		{"", ".", filepath.Join(dir, "src"), "c"},
		{dir, ".", filepath.Join(dir, "src"), "c"},
		{dir, "src", "fixtures/a", "cb"},
		{dir, "lib", "src/fixtures", "cb"},
		{dir, "lib", "../src", "c"},
		{"", ".", "src/fixture", "cba"},
		{dir, ".", "*.log", "cba"},
	} {
		t.Chdir(filepath.Join(dir, c.from))
		r := must(must(New(Options{Exclude: []string{c.pattern}})).Files(t.Context(), c.root, dir))
		found := ""
		for _, f := range r.Findings {
			found += filepath.Base(f.Path)
		}
		if warned := strings.Contains(strings.Join(r.Warnings, "\n"), c.pattern); found != c.want || warned != (found == "cba") {
			t.Errorf("%+v: found %q with the warnings %q", c, found, r.Warnings)
		}
	}
}
