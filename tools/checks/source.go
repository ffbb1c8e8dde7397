package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// test names a test, fuzz target or benchmark by the directory of its package. A subtest has a
// slash in its name.
type test struct{ dir, name string }

func (t test) String() string { return t.dir + "." + t.name }

func (t test) benchmark() bool { return strings.HasPrefix(t.name, "Benchmark") }

// top returns the test that a subtest belongs to.
func (t test) top() test {
	t.name, _, _ = strings.Cut(t.name, "/")
	return t
}

// source is what the test files declare.
type source struct {
	tests []test
	// levels has the tests that begin with testsize.Bench or testsize.Stress, and the benchmarks.
	levels map[test]testsize.Level
	// instrumented says of each test whether its file has the tag faults.
	instrumented map[test]bool
	// heavyDirs has the packages that call testsize.HeavyPackage.
	heavyDirs map[string]bool
}

var (
	testFunction     = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w*)\(\w* ?\*testing\.[TFB]\)(?: \{\s*testsize\.(Bench|Stress)\()?`)
	faultsConstraint = regexp.MustCompile(`(?m)^//go:build (.*[ (])?faults\b`)
	heavyPackageCall = regexp.MustCompile(`testsize\.HeavyPackage\(`)
)

// readSource finds the tests of the module. It ignores build constraints on purpose: a test that no
// run compiles must show up as missing.
func readSource(root fs.FS) (*source, error) {
	s := &source{levels: map[test]testsize.Level{}, instrumented: map[test]bool{}, heavyDirs: map[string]bool{}}
	return s, fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || file == ".":
			return err
		case d.IsDir() && outsideModule(root, file):
			return fs.SkipDir
		case d.IsDir() || !strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		if err != nil {
			return err
		}
		return s.addFile(path.Dir(file), text)
	})
}

func (s *source) addFile(dir string, text []byte) error {
	if heavyPackageCall.Match(text) {
		s.heavyDirs[dir] = true
	}
	needsFaults := faultsConstraint.Match(text)
	for _, m := range testFunction.FindAllSubmatch(text, -1) {
		t := test{dir, string(m[1])}
		if _, found := s.instrumented[t]; found {
			return fmt.Errorf("two tests are named %s, so one would hide the other's result; rename one", t)
		}
		s.tests = append(s.tests, t)
		s.instrumented[t] = needsFaults
		if t.benchmark() {
			s.levels[t] = testsize.LevelBench
		} else if m[2] != nil {
			s.levels[t] = testsize.Level(strings.ToLower(string(m[2])))
		}
	}
	return nil
}

func outsideModule(root fs.FS, dir string) bool {
	_, err := fs.Stat(root, path.Join(dir, "go.mod"))
	name := path.Base(dir)
	return err == nil || name[0] == '.' || name[0] == '_' || slices.Contains([]string{"testdata", "bin", "dist", "node_modules"}, name)
}
