package main

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/upgradesteps"
)

const repository = "../.."

func repositorySource(t *testing.T) *source {
	code, err := readSource(os.DirFS(repository))
	if err != nil {
		t.Fatal(err)
	}
	return code
}

// A whole run of CI then fails unless one test of each guarantee in the table has passed.
func TestEveryGuaranteeIsCheckedInCI(t *testing.T) {
	table, err := readTable(repository, repositorySource(t).tests)
	if err != nil {
		t.Fatal(err)
	}
	for i := 1; i <= 10; i++ {
		if len(testsByGuarantee(table)[fmt.Sprint("G", i)]) == 0 {
			t.Errorf("%s has no test of G%d", tablePath, i)
		}
	}
}

// CI fails unless each test in the source passes or names the level at which it runs. This test
// adds that none of the release's tests has left the source unnoticed. A test may move within its
// top-level directory.
func TestNoTestOfTheReleaseIsLost(t *testing.T) {
	const removedPath = "tools/checks/testdata/removed.tsv"
	release := upgradesteps.Release(t)
	archive, err := exec.Command("git", "-C", repository, "archive", "--format=zip", "-0", release, "*_test.go", "*go.mod").Output()
	if err != nil {
		t.Skipf("needs a clone with its history: %v", err)
	}
	files, err := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err != nil {
		t.Fatal(err)
	}
	before, err := readSource(files)
	if err != nil || len(before.tests) == 0 {
		t.Fatalf("the release has no tests: %v", err)
	}
	removed, err := os.ReadFile(repository + "/" + removedPath)
	if err != nil {
		t.Fatal(err)
	}
	key := func(x test) test {
		x.dir, _, _ = strings.Cut(x.dir, "/")
		return x
	}
	remaining := map[test]int{}
	for _, x := range repositorySource(t).tests {
		remaining[key(x)]++
	}
	for _, x := range before.tests {
		if strings.Contains(string(removed), "\n"+x.String()+"\t") {
			continue
		}
		remaining[key(x)]--
		if remaining[key(x)] < 0 {
			t.Errorf("%s is gone; restore it, or add it to %s", x, removedPath)
		}
	}
}

// The README names tests without their directory, and RUN=NAME runs every test of that name.
func TestReadmeNamesEachTestUniquely(t *testing.T) {
	readme, err := os.ReadFile(repository + "/README.md")
	if err != nil {
		t.Fatal(err)
	}
	directories := map[string][]string{}
	for _, x := range repositorySource(t).tests {
		directories[x.name] = append(directories[x.name], x.dir)
	}
	names := regexp.MustCompile(`\bTest[A-Z]\w*`).FindAllString(string(readme), -1)
	if len(names) == 0 {
		t.Fatal("the README names no test")
	}
	for _, name := range names {
		if len(directories[name]) != 1 {
			t.Errorf("the README names %s, which must be in exactly one directory, but is in %q", name, directories[name])
		}
	}
}
