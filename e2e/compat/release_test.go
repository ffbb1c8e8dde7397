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
	// host is the address of the database and the web service that its fixture names, if any. No
	// other test uses that network: see testnet.Reserve.
	host string
	// systems says that its contents also need a directory server, cloud services and seals.
	systems bool
}

// releases are in order of age. Tests build only the last one.
var releases = []release{
	{commit: "197258b", format: 1},
	{commit: "5b0ef9c", format: 2, host: "127.255.0.1"},
	{commit: "36c3223b", format: 3, host: "127.255.0.2", systems: true},
	{commit: "0a475844", format: 4, host: "127.255.0.3", systems: true},
	{commit: "500d2d18", format: 5, host: "127.255.0.4", systems: true},
	{commit: "1f66a7ac", format: 6, host: "127.255.0.5", systems: true},
	{commit: harness.NewestRelease, format: 7, host: "127.255.0.6", systems: true},
}

func newest() release { return releases[len(releases)-1] }

// each runs a parallel subtest for each of some releases.
func each(t *testing.T, some []release, test func(*testing.T, release)) {
	for _, r := range some {
		t.Run(r.commit, func(t *testing.T) {
			t.Parallel()
			test(t, r)
		})
	}
}

func (r release) build() harness.Build { return harness.Build{Commit: r.commit} }

func (r release) file(name string) string { return filepath.Join("testdata", r.commit, name) }

// directory is the absolute path of its files, for commands that run elsewhere.
func (r release) directory(t testing.TB) string {
	dir, err := filepath.Abs(r.file(""))
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// lines returns the lines of a script of all releases up to this one.
func (r release) lines(t testing.TB, name string) (all []string) {
	for _, file := range r.files(name) {
		all = append(all, readScript(t, file)...)
	}
	return all
}

// readScript returns the lines of a script, in which $TESTDATA becomes its directory.
func readScript(t testing.TB, file string) (all []string) {
	dir, err := filepath.Abs(filepath.Dir(file))
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range readLines(t, file) {
		all = append(all, strings.ReplaceAll(line, "$TESTDATA", dir))
	}
	return all
}

// files returns the files with a name that this release and the earlier ones have.
func (r release) files(name string) (all []string) {
	for _, earlier := range releases[:slices.Index(releases, r)+1] {
		if _, err := os.Stat(earlier.file(name)); err == nil {
			all = append(all, earlier.file(name))
		}
	}
	return all
}

// readLines returns the lines of files that are neither empty nor comments.
func readLines(t testing.TB, files ...string) (all []string) {
	for _, file := range files {
		for line := range strings.Lines(readFile(t, file)) {
			if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
				all = append(all, line)
			}
		}
	}
	return all
}

func readFile(t testing.TB, file string) string {
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(b)
}
