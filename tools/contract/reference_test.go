package contract

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// generatedPages have the routes, settings, metrics, events and environment variables. Other tests
// keep the pages current.
var generatedPages = []string{
	"configuration.md", "environment-and-exit-codes.md", "events.md", "metrics.md",
	"http-api-auth.md", "http-api-identity.md", "http-api-secrets.md", "http-api-sys.md",
}

func TestDocumentedNames(t *testing.T) {
	t.Parallel()
	released := releasedSource(t, "docs/reference")
	for _, page := range generatedPages {
		read := func(source string) string {
			text, err := os.ReadFile(filepath.Join(source, "docs/reference", page))
			if err != nil || len(documented(string(text))) == 0 {
				t.Fatalf("%s in %s has no names: %v", page, source, err)
			}
			return string(text)
		}
		requireSteps(t, removedNames(page, read(released), read(repository)))
	}
}

func TestRemovedNamesAreFound(t *testing.T) {
	t.Parallel()
	const kept = "## sys/\n### GET sys/a\n| Field | Type |\n| `kept` | string |\n"
	got := namesOf(removedNames("page", kept+"| `gone` | string |\n### PUT sys/a\n", kept+"| `new` | string |\n"))
	if want := []string{"gone", "PUT sys/a"}; !slices.Equal(got, want) {
		t.Errorf("the removed names are %v, want %v", got, want)
	}
}

// definition matches the heading of a route, and a name in the first column of a table.
var definition = regexp.MustCompile("(?m)^### ([A-Z]+ \\S+)$|^\\| `([^`]+)` \\|")

// documented returns the names of a page in order. Fields are not told apart by their routes,
// because TestProtobufAPI does that.
func documented(page string) (names []string) {
	for _, m := range definition.FindAllStringSubmatch(page, -1) {
		names = append(names, m[1]+m[2])
	}
	return names
}

func removedNames(page, released, today string) (changes []change) {
	known := map[string]bool{}
	for _, name := range documented(today) {
		known[name] = true
		if _, field, isNested := strings.Cut(name, "."); isNested { // a message is described where it first appears, perhaps inside another
			known[field] = true
		}
	}
	for _, name := range documented(released) {
		if !known[name] {
			known[name] = true
			changes = append(changes, change{name, page + " has lost " + name})
		}
	}
	return changes
}
