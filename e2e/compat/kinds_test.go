//go:build accept && linux

package compat

import (
	"encoding/json"
	"maps"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/stored"
	"github.com/conclave-secrets/conclave/engine"
)

// declaredKinds asks the source of the release for the patterns of its records. Their owners are
// "core", the types of engines, and the types of auth methods after "auth/".
func (r release) declaredKinds(t testing.TB) (patterns map[string][]string) {
	out, err := exec.Command(harness.Program(t, r.commit, r.file("kinds.go"))).Output()
	if err == nil {
		err = json.Unmarshal(out, &patterns)
	}
	if err != nil {
		t.Fatal(err)
	}
	return patterns
}

// kindsSnapshot is the file in the home directory that checkKinds saves.
const kindsSnapshot = "kinds.snapshot"

// checkKinds fails unless the node has a mount of each type and a record of each kind that the
// release declares, except for those in absent.tsv.
func (f *fixture) checkKinds(r release, s *site) {
	s.Helper()
	if !r.systems { // earlier releases declare none
		return
	}
	if len(f.Kinds["core"]) == 0 {
		s.Fatal("the fixture lacks the declarations of the release")
	}
	// This fixture can have a kind that an earlier one lacks.
	absent, unused := absentKinds(s, r.files("absent.tsv")...), absentKinds(s, r.file("absent.tsv"))
	s.play([]string{"? $ conclave operator snapshot save " + kindsSnapshot}) // a node that has moved first renews its certificate
	stored := stored.Paths(s, filepath.Join(s.cluster.Home(), kindsSnapshot), f.Shares)
	for _, owner := range slices.Sorted(maps.Keys(f.Kinds)) {
		if stored[owner] == nil {
			s.Errorf("the fixture has no records of %s; add a mount to %s", owner, r.file("contents.txt"))
			continue
		}
		kinds := engine.Declare(engine.RestoreNever, f.Kinds[owner]...)
		for i, k := range kinds {
			name := owner + " " + strings.Replace(k.Pattern, engine.Private, "~", 1)
			if !slices.ContainsFunc(stored[owner], func(path string) bool { return kinds.Of(path) == &kinds[i] }) {
				if !absent[name] {
					s.Errorf("the fixture has no record of the kind %q; add one to %s", name, r.file("contents.txt"))
				}
				delete(unused, name)
			}
		}
	}
	for name := range unused {
		s.Errorf("%q is stored or not declared; remove it from %s", name, r.file("absent.tsv"))
	}
}

func absentKinds(t testing.TB, files ...string) map[string]bool {
	absent := map[string]bool{}
	for _, row := range readLines(t, files...) {
		parts := strings.Split(row, "\t")
		if len(parts) != 3 {
			t.Fatalf("absent.tsv: a line has an owner, patterns and a reason, not %q", row)
		}
		for _, pattern := range strings.Fields(parts[1]) {
			absent[parts[0]+" "+pattern] = true
		}
	}
	return absent
}
