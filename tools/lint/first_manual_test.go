package lint

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/upgradesteps"
)

var (
	// laterTerm matches concepts and spellings that belong to the rest of the manual.
	laterTerm = regexp.MustCompile(`(?i)\b(apps?|identity|identities|contexts?|polic(y|ies)|mounts?|leases?|namespaces?|kv|enroll\w*|entity|owner)\b`)
	// notATerm matches link targets, a released file name, a term of Infisical, and the flag of
	// an operator.
	notATerm = regexp.MustCompile(`\]\([^)]*\)|\.conclave-app\.toml|\| Machine identity \||--context ops`)
)

func TestFirstManualHasFewTermsAndWords(t *testing.T) {
	t.Parallel()
	words := 0
	for _, page := range testguide.Path(t, "First steps") {
		text := testguide.Document(t, page)
		words += len(strings.Fields(text))
		for _, term := range laterTerm.FindAllString(notATerm.ReplaceAllString(text, ""), -1) {
			t.Errorf("%s has the term %q; link to the page that teaches it", page, term)
		}
	}
	if words > 10500 {
		t.Errorf("the first manual has %d words; move details to the reference", words)
	}
}

var (
	commentLine = regexp.MustCompile(`^\s*(//|#)`)
	// printedPage matches a page, and the title of a section that an alert adds.
	printedPage = regexp.MustCompile(`(docs/[a-z/-]+\.md)(?:#([a-z-]+)|, ([A-Z][a-z ]+)\.")?`)
)

// The newest release's clients, alert rules and configurations outlive an upgrade, and keep naming
// their pages.
func TestPagesThatMessagesNameExist(t *testing.T) {
	t.Parallel()
	for _, revisions := range [][]string{{upgradesteps.Release(t)}, nil} { // nil is the working tree
		search := exec.CommandContext(t.Context(), "git", "grep", "-h", "-E", `docs/[a-z/-]+\.md`)
		search.Args = append(append(search.Args, revisions...), "--", ":!*.md", ":!*_test.go", ":!*/testdata/*", ":!e2e", ":!tools", ":!internal/test*", ":!*/nfpm.yaml")
		search.Dir = root(t)
		lines, err := search.Output()
		if err != nil {
			t.Fatalf("git grep needs the whole history: %v", err)
		}
		for line := range strings.Lines(string(lines)) {
			m := printedPage.FindStringSubmatch(line)
			if commentLine.MatchString(line) {
				continue
			}
			text, err := os.ReadFile(filepath.Join(root(t), m[1]))
			hasTitle := err == nil && strings.Contains(string(text), m[3])
			if !hasTitle || m[2] != "" && !hasAnchor(t, m[1], m[2]) {
				t.Errorf("a message names %s, which does not exist", m[0])
			}
		}
	}
}
