package lint

import (
	"go/ast"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	designCitation = regexp.MustCompile(`(docs/internals/design/[\w-]+(?:\.md)?)(?:#([\w-]+))?`)
	recordCitation = regexp.MustCompile(`ADRs?[\s/\[-]*\d+|internals/adr`)
)

func citationProblems(t *testing.T, text string) (problems []string) {
	for _, found := range recordCitation.FindAllString(text, -1) {
		problems = append(problems, found+": cite a section of a page in docs/internals/design")
	}
	for _, m := range designCitation.FindAllStringSubmatch(text, -1) {
		if _, err := os.Stat(filepath.Join(root(t), m[1])); err != nil {
			problems = append(problems, m[0]+": the page does not exist")
		} else if m[2] != "" && !hasAnchor(t, m[1], m[2]) {
			problems = append(problems, m[0]+": the page has no such heading")
		}
	}
	return problems
}

func TestCitationsInComments(t *testing.T) {
	t.Parallel()
	repository(t).files(func(path string, file *ast.File, set *token.FileSet) {
		for _, comment := range file.Comments {
			for _, problem := range citationProblems(t, comment.Text()) {
				t.Errorf("%s:%d: %s", path, set.Position(comment.Pos()).Line, problem)
			}
		}
	})
}

func TestCitationsInMarkdownAndProtos(t *testing.T) {
	t.Parallel()
	source := os.DirFS(root(t))
	err := fs.WalkDir(source, ".", func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && isSkipped(d.Name()) {
			return fs.SkipDir
		}
		if !strings.HasSuffix(path, ".md") && !strings.HasSuffix(path, ".proto") {
			return nil
		}
		text, err := fs.ReadFile(source, path)
		for _, problem := range citationProblems(t, string(text)) {
			t.Errorf("%s: %s", path, problem)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

func TestCitationRules(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		"See docs/internals/design/access.md.":        0,
		"(docs/internals/design/access.md#approvals)": 0,
		"docs/internals/design/access.md#missing":     1,
		"docs/internals/design/missing.md#approvals":  1,
		"See ADR\n91, and ADRs 78 to 80.":             2,
		"docs/internals/adr/0091.md":                  1,
	} {
		if got := citationProblems(t, text); len(got) != want {
			t.Errorf("%q: found %q, want %d problems", text, got, want)
		}
	}
}
