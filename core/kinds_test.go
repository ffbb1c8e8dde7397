package core_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
)

const declareIt = "declare in Domain.Records what a restore and a promotion do with it"

// This finds the records that no test writes.
func TestEveryPathInTheSourceHasAKind(t *testing.T) {
	t.Parallel()
	kinds, found := scenario.New(t).Core.Kinds(), 0
	literal := regexp.MustCompile(`(?m)^[^/\n]*"(core/[a-z][^"]*)"`)
	err := filepath.WalkDir(".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(file, ".go") || strings.HasSuffix(file, "_test.go") {
			return err
		}
		text, err := os.ReadFile(file)
		for _, m := range literal.FindAllSubmatch(text, -1) {
			if found++; kinds.Of(string(m[1])) == nil {
				t.Errorf("%s names %q, which has no kind: %s", file, m[1], declareIt)
			}
		}
		return err
	})
	if err != nil || found == 0 {
		t.Fatalf("found %d paths: %v", found, err)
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
