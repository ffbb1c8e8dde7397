package lint

import (
	"go/ast"
	"go/token"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var (
	// absence matches an expectation of testmatch that a text is absent.
	absence = regexp.MustCompile(`^!.*[\pL\d]`)
	// fieldAndValue splits name:value.
	fieldAndValue = regexp.MustCompile(`^(\w+:)(.*)$`)
)

// unseenAbsences returns the absences among string literals whose text no other literal has. The
// name of a field and its value can be in different literals.
func unseenAbsences(literals []string) (unseen []string) {
	present := strings.Join(slices.DeleteFunc(slices.Clone(literals), absence.MatchString), "\n")
	for _, literal := range literals {
		if !absence.MatchString(literal) {
			continue
		}
		texts := []string{literal[1:]}
		if m := fieldAndValue.FindStringSubmatch(texts[0]); m != nil {
			texts = m[1:]
		}
		if slices.ContainsFunc(texts, func(text string) bool { return !strings.Contains(present, text) }) {
			unseen = append(unseen, literal)
		}
	}
	return unseen
}

// A check that a message is absent passes forever once the message is reworded, unless another
// check expects the same words.
func TestAbsentTextsAreExpectedElsewhere(t *testing.T) {
	t.Parallel()
	var literals []string
	repository(t).files(func(path string, file *ast.File, _ *token.FileSet) {
		if !strings.HasSuffix(path, "_test.go") || file.Name.Name != "lifecycle_test" && file.Name.Name != "govern_test" {
			return
		}
		for n := range ast.Preorder(file) {
			if literal, ok := n.(*ast.BasicLit); ok && literal.Kind == token.STRING {
				text, err := strconv.Unquote(literal.Value)
				if err != nil {
					t.Fatal(err)
				}
				literals = append(literals, text)
			}
		}
	})
	if !slices.ContainsFunc(literals, absence.MatchString) {
		t.Fatal("no absences were found")
	}
	for _, literal := range unseenAbsences(literals) {
		t.Errorf("%q: no test of lifecycle or govern sends or expects this text; expect it where it must appear, or compare a whole field", literal)
	}
}

func TestAbsenceRule(t *testing.T) {
	t.Parallel()
	got := unseenAbsences([]string{"is not rotated", "!not rotated", "!never rotated", "!never rotated yet", "!", "status:ok", "!status:rotated", "!state:ok"})
	if want := []string{"!never rotated", "!never rotated yet", "!state:ok"}; !slices.Equal(got, want) {
		t.Errorf("found %q, want %q", got, want)
	}
}
