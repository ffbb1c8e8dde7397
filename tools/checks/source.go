package main

import (
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"
)

// test names a test, fuzz target or benchmark by the directory of its package. A subtest has a
// slash in its name.
type test struct{ dir, name string }

func (t test) String() string { return t.dir + "." + t.name }

func (t test) benchmark() bool { return strings.HasPrefix(t.name, "Benchmark") }

func (t test) endToEnd() bool { return t.dir == "e2e" || strings.HasPrefix(t.dir, "e2e/") }

// top returns the test that a subtest belongs to.
func (t test) top() test {
	t.name, _, _ = strings.Cut(t.name, "/")
	return t
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz|Benchmark)\w*)\(\w* ?\*testing\.[TFB]\)( \{\s*testsize\.Heavy\()?`)

// findTests lists the tests of the module from its sources, and those of them that call
// testsize.Heavy. It ignores build constraints on purpose: a test that no run compiles must show up
// as missing.
func findTests(root fs.FS) (all, heavy []test, err error) {
	err = fs.WalkDir(root, ".", func(file string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || file == ".":
			return err
		case d.IsDir() && outsideModule(root, file):
			return fs.SkipDir
		case d.IsDir() || !strings.HasSuffix(file, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(root, file)
		for _, m := range testFunction.FindAllSubmatch(text, -1) {
			t := test{path.Dir(file), string(m[1])}
			if slices.Contains(all, t) {
				return fmt.Errorf("two tests are named %s, so one would hide the other's result; rename one", t)
			}
			all = append(all, t)
			if m[2] != nil {
				heavy = append(heavy, t)
			}
		}
		return err
	})
	return all, heavy, err
}

func outsideModule(root fs.FS, dir string) bool {
	_, err := fs.Stat(root, path.Join(dir, "go.mod"))
	name := path.Base(dir)
	return err == nil || name[0] == '.' || name[0] == '_' || slices.Contains([]string{"testdata", "bin", "dist"}, name)
}
