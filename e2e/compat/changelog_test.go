//go:build accept && linux

package compat

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// A result may differ from that of the release only if users are told: it was a fault, or it has an
// upgrade step.
func TestExceptionsQuoteTheChangelog(t *testing.T) {
	t.Parallel()
	changelog := readFile(t, filepath.Join(harness.Root(), "CHANGELOG.md"))
	unreleased, _, found := strings.Cut(changelog, " (commit "+newest().commit+")\n")
	if !found {
		t.Fatalf("no heading of the changelog names the release %s", newest().commit)
	}
	announced := sections(unreleased, "Data loss") + sections(unreleased, "Security") + sections(unreleased, "Upgrade steps") + sections(unreleased, "Fixed")
	for _, c := range readCorrections(t, "testdata/corrected.tsv") {
		if !strings.Contains(announced, c.reason) {
			t.Errorf("corrected.tsv: the changelog has no %q under Data loss, Security, Upgrade steps or Fixed; add it, or restore the result", c.reason)
		}
	}
}

// The manual named a tag that the repository never had, so the hook could not be installed.
func TestPreCommitExampleNamesARelease(t *testing.T) {
	t.Parallel()
	example := regexp.MustCompile(`(?m)^ +rev: (\S+)`).FindStringSubmatch(readFile(t, filepath.Join(harness.Root(), "docs/govern/scan.md")))
	if example == nil {
		t.Fatal("docs/govern/scan.md has no pre-commit example")
	}
	revision := example[1]
	// The framework fetches the revision, which an abbreviated hash does not allow.
	changelog := readFile(t, filepath.Join(harness.Root(), "CHANGELOG.md"))
	if len(revision) != 40 || !strings.Contains(changelog, " (commit "+revision[:8]+")\n") {
		t.Fatalf("the example names %s; want the full hash of a release in the changelog", revision)
	}
	if exec.Command("git", "cat-file", "-e", newest().commit).Run() != nil {
		t.Skipf("needs commit %s (git fetch --unshallow)", newest().commit)
	}
	hooks, err := exec.Command("git", "show", revision+":.pre-commit-hooks.yaml").CombinedOutput()
	if err != nil || !strings.Contains(string(hooks), "id: conclave-scan") {
		t.Errorf("%s has no hook conclave-scan: %v\n%s", revision, err, hooks)
	}
}

// sections returns the text below each heading with a title, including its subsections.
func sections(changelog, title string) (text string) {
	for _, rest := range strings.Split(changelog, "\n### "+title+"\n")[1:] {
		section, _, _ := strings.Cut(rest, "\n### ")
		section, _, _ = strings.Cut(section, "\n## ")
		text += section
	}
	return text
}
