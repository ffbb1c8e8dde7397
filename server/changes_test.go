package server

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
)

// The gate for lost writes in e2e/recovery/lost is generated from the file.
func TestReferenceOfChangingRoutes(t *testing.T) {
	t.Parallel()
	var lines []string
	for mount, e := range allMounts() {
		for _, r := range e.Routes {
			if r.Verb.Changes() && !r.Anonymous {
				lines = append(lines, fmt.Sprintf("%s\t%s\t%s\t%s\t%t\n", strings.TrimSuffix(mount, "/"), r.Pattern, r.Verb, r.Impact.Access, r.Impact.Repeats))
			}
		}
	}
	slices.Sort(lines)
	const file = "testdata/changes.tsv"
	want := "mount\tpattern\tverb\taccess\trepeated\n" + strings.Join(slices.Compact(lines), "")
	if flag.Lookup("rewrite").Value.String() == "true" {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := os.ReadFile(file); string(got) != want {
		t.Errorf("%s is out of date; run this test with -rewrite (%v)", file, err)
	}
}
