//go:build accept && linux

package compat

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// release is a commit that later ones must be compatible with. Its directory in testdata has what
// it adds to the releases before it.
type release struct {
	commit string
	// format is the newest format of stored records that it knows.
	format uint32
	// rejection is part of what it logs when it finds data of a later format.
	rejection string
	// services says that its tests need a database and a web service.
	services bool
}

// releases are in order of age.
var releases = []release{
	{commit: "197258b", format: 1, rejection: "run the newer version"},
	{commit: "5b0ef9c", format: 2, rejection: "install version", services: true},
}

// eachRelease runs a parallel subtest for each release.
func eachRelease(t *testing.T, test func(*testing.T, release)) {
	for _, r := range releases {
		t.Run(r.commit, func(t *testing.T) {
			t.Parallel()
			test(t, r)
		})
	}
}

func (r release) build() harness.Build { return harness.Build{Commit: r.commit} }

func (r release) file(name string) string { return filepath.Join("testdata", r.commit, name) }

// lines returns the lines of a file of all releases up to this one.
func (r release) lines(t testing.TB, name string) (all []string) {
	for _, earlier := range releases[:slices.Index(releases, r)+1] {
		all = append(all, readLines(t, earlier.file(name))...)
	}
	return all
}

// readLines returns the lines of a file that are neither empty nor comments.
func readLines(t testing.TB, file string) (all []string) {
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(b)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			all = append(all, line)
		}
	}
	return all
}
