package lint

import (
	"go/ast"
	"go/token"
	"path"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// wording is a phrase that readers do not search for, and the standard term.
type wording struct {
	avoid *regexp.Regexp
	use   string
}

func avoid(pattern, use string) wording {
	return wording{regexp.MustCompile(`(?i)\b(?:` + strings.ReplaceAll(pattern, " ", `\s+`) + `)\b`), use}
}

// dialect applies to the manual and to messages.
var dialect = []wording{
	avoid(`anew`, "again"),
	avoid(`mend(?:s|ed|ing)?`, "fix"),
	avoid(`for good`, "permanently"),
	avoid(`end(?:s|ed|ing)? with (?:exit )?code`, "exit with code"),
	avoid(`wrapped answers?`, "response wrapping"),
	avoid(`bad days?`, "outage"),
	avoid(`whoever`, "the caller, anyone who"),
	avoid(`secret parts?`, "secret material"),
	avoid(`(?:holds?|held) in full`, "have all permissions of"),
	avoid(`(?:holds?|held|holding) back`, "withhold"),
	avoid(`servers? (?:and|or) workers?`, "long-running program"),
}

// nonstandard applies only to the manual. Words that also have a standard meaning, such as
// "archive" or "majority", are left to review.
var nonstandard = []wording{
	avoid(`who calls`, "the caller"),
	avoid(`strangers?`, "unauthenticated client"),
	avoid(`(?:take|takes|taken|took) back`, "revoke"),
	avoid(`(?:bring|brings|brought) back`, "restore"),
	avoid(`refus(?:e|es|ed|ing|al|als)`, "reject, deny"),
	avoid(`what one may do`, "permissions"),
	avoid(`vouch(?:es|ed)?`, "verify"),
	avoid(`judge[sd]?`, "evaluate"),
	avoid(`folders?`, "directory"),
	avoid(`small letters`, "lowercase"),
	avoid(`as a rule`, "by default"),
	avoid(`stay(?:s|ed)? behind`, "is not imported"),
}

var (
	// standard has the exceptions: an error of the operating system, a released audit path and
	// field, and a name that looks like a hash.
	standard    = regexp.MustCompile(`(?i)connection refused|sys/refusals|refused\x60|ed25519`)
	commitHash  = regexp.MustCompile("(?m)(?:^|[\\s(`])([0-9a-f]{7,12}|[0-9a-f]{40})(?:$|[\\s).,:;`])")
	tableHeader = regexp.MustCompile(`(?m)^(\|.*\|)\n\|[-:| ]+\|$`)
	emptyCell   = regexp.MustCompile(`\|\s*\|`)
)

func wordingProblems(text string, rules []wording) (problems []string) {
	text = standard.ReplaceAllString(text, "")
	for _, w := range rules {
		for _, found := range w.avoid.FindAllString(text, -1) {
			problems = append(problems, strconv.Quote(found)+": write "+w.use)
		}
	}
	return problems
}

func pageProblems(page testguide.Page) []string {
	problems := append(wordingProblems(page.Text, dialect), wordingProblems(page.Text, nonstandard)...)
	prose := standard.ReplaceAllString(fenced.ReplaceAllString(page.Text, ""), "")
	for _, m := range tableHeader.FindAllStringSubmatch(prose, -1) {
		if emptyCell.MatchString(m[1]) {
			problems = append(problems, "a table header has an empty cell: "+m[1])
		}
	}
	for _, m := range commitHash.FindAllStringSubmatch(prose, -1) {
		if page.Path != "CHANGELOG.md" && strings.ContainsAny(m[1], "abcdef") && strings.ContainsAny(m[1], "0123456789") {
			problems = append(problems, m[1]+" looks like a commit: name a version")
		}
	}
	return problems
}

func TestVocabularyOfTheManual(t *testing.T) {
	t.Parallel()
	for _, page := range append(testguide.Pages(t), changelog(t)) {
		if path.Dir(page.Path) == "docs/internals" {
			continue
		}
		for _, problem := range pageProblems(page) {
			t.Errorf("%s: %s", page.Path, problem)
		}
	}
}

func TestVocabularyOfMessages(t *testing.T) {
	t.Parallel()
	repository(t).files(func(path string, file *ast.File, set *token.FileSet) {
		if strings.HasSuffix(path, "_test.go") {
			return
		}
		ast.Inspect(file, func(n ast.Node) bool {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				text, err := strconv.Unquote(literal.Value)
				if err != nil {
					t.Fatal(err)
				}
				for _, problem := range wordingProblems(text, dialect) {
					t.Errorf("%s:%d: %s", path, set.Position(literal.Pos()).Line, problem)
				}
			}
			return true
		})
	})
}

func TestVocabularyRules(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]int{
		"Whoever logs in anew":                        2,
		"The command ends with\ncode 2.":              1,
		"The node refuses it.":                        1,
		"the first release (commit 197258b)":          1,
		"| | Limit |\n|---|--:|\n":                    1,
		"| Item | Limit |\n|---|--:|\n| a | |\n":      0,
		"We recommend amending it.":                   0,
		"connection refused, an ed25519 key, 1000000": 0,
		"```text\nversion 197258b\n```\n":             0,
	} {
		if got := pageProblems(testguide.Page{Path: "README.md", Text: text}); len(got) != want {
			t.Errorf("%q: found %q, want %d problems", text, got, want)
		}
	}
}
