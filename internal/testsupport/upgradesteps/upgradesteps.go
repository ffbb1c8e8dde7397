// Package upgradesteps tells the tests of the compatibility promise which breaks are deliberate.
// A break is deliberate if the changelog has an upgrade step for it.
package upgradesteps

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// Steps is the text under "Upgrade steps" in the changelog's section for the next release.
type Steps string

// stepsIn returns the steps of a changelog. They are empty if its first section is a release.
func stepsIn(changelog string) Steps {
	_, sections, _ := strings.Cut(changelog, "\n## ")
	first, _, _ := strings.Cut(sections, "\n## ")
	if heading, _, _ := strings.Cut(first, "\n"); !strings.HasSuffix(heading, "(unreleased)") {
		return ""
	}
	_, steps, _ := strings.Cut(first, "\n### Upgrade steps\n")
	steps, _, _ = strings.Cut(steps, "\n### ")
	return Steps(steps)
}

var codeSpan = lazyregexp.New("`([^`\n]+)`")

// Names reports whether a code span is the name, or has it as whole words.
func (s Steps) Names(name string) bool {
	return slices.ContainsFunc(codeSpan.FindAllStringSubmatch(string(s), -1), func(span []string) bool {
		return strings.Contains(" "+span[1]+" ", " "+name+" ")
	})
}

var changelog = sync.OnceValues(func() ([]byte, error) {
	module, err := exec.Command("go", "env", "GOMOD").Output()
	if err != nil {
		return nil, err
	}
	return os.ReadFile(filepath.Join(filepath.Dir(strings.TrimSpace(string(module))), "CHANGELOG.md"))
})

func readChangelog(t testing.TB) string {
	t.Helper()
	text, err := changelog()
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// Read returns the steps of the repository's changelog.
func Read(t testing.TB) Steps {
	t.Helper()
	return stepsIn(readChangelog(t))
}

var releaseHeading = lazyregexp.New(`(?m)^## \S+ \(commit ([0-9a-f]+)\)$`)

// Release returns the commit of the newest release.
func Release(t testing.TB) string {
	t.Helper()
	heading := releaseHeading.FindStringSubmatch(readChangelog(t))
	if heading == nil {
		t.Fatal("no heading of the changelog names the commit of a release")
	}
	return heading[1]
}

// Names reports whether the repository's changelog has an upgrade step for a name.
func Names(t testing.TB, name string) bool {
	t.Helper()
	return Read(t).Names(name)
}
