package core_test

import (
	"bytes"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const declareIt = "declare in Domain.Records what a restore and a promotion do with it"

// literalsIn maps each string literal in the product's source that has a prefix to a file with it.
func literalsIn(t *testing.T, source fs.FS, prefix string) map[string]string {
	found, literal := map[string]string{}, regexp.MustCompile(`(?m)^[^/\n]*"(`+prefix+`[a-z][^"]*)"`)
	err := fs.WalkDir(source, ".", func(file string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && slices.Contains([]string{".git", "bin", "dist", "e2e", "node_modules", "testdata", "export", "vaultsnapshot"}, d.Name()) { // the last two have lists of patterns, and Vault's paths
			return fs.SkipDir
		}
		if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") || strings.HasSuffix(file, ".pb.go") {
			return err
		}
		text, err := fs.ReadFile(source, file)
		if !bytes.Contains(text, []byte(`"`+prefix)) {
			return err
		}
		for _, m := range literal.FindAllSubmatch(text, -1) {
			found[string(m[1])] = file
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// This finds the records that no test writes.
func TestEveryPathInTheSourceHasAKind(t *testing.T) {
	t.Parallel()
	kinds, reached := scenario.New(t).Core.Kinds(), map[string]bool{}
	for path, file := range literalsIn(t, os.DirFS(".."), "core/") {
		if kinds.Of(path) == nil {
			t.Errorf("%s names %q, which has no kind: %s", file, path, declareIt)
		}
		top, _, _ := strings.Cut(file, "/")
		reached[top] = true
	}
	for _, top := range []string{"core", "lifecycle", "govern"} {
		planted := literalsIn(t, fstest.MapFS{top + "/feature/planted.go": {Data: []byte(`const prefix = "core/planted/"`)}}, "core/")
		if !reached[top] || planted["core/planted/"] == "" || kinds.Of("core/planted/") != nil {
			t.Errorf("the test would not notice an undeclared record in %s", top)
		}
	}
}

func TestKindsAgreeWithReplication(t *testing.T) {
	t.Parallel()
	kinds := scenario.New(t).Core.Kinds()
	for i, k := range kinds {
		path := strings.Replace(k.Pattern, "*", "x", 1)
		switch {
		case k.Restore == 0 || k.Promotion == 0:
			t.Errorf("%s is incomplete: %s", k.Pattern, declareIt)
		case kinds.Of(path) != &kinds[i]:
			t.Errorf("%s is hidden by %s", k.Pattern, kinds.Of(path).Pattern)
		case (k.Promotion == engine.Local) != state.IsLocal(path):
			t.Errorf("%s: the declaration and the list of local records in core/state disagree", k.Pattern)
		}
	}
}
