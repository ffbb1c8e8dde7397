package testguide

import (
	"regexp"
	"strings"
	"testing"
)

// Path returns the pages that the index lists for a reader, such as "Operator", in their order.
func Path(t testing.TB, reader string) (pages []string) {
	t.Helper()
	_, section, _ := strings.Cut(Document(t, "README.md"), "\n## "+reader+"\n")
	section, _, _ = strings.Cut(section, "\n#")
	for _, link := range regexp.MustCompile(`\]\(([^)#]+)`).FindAllStringSubmatch(section, -1) {
		pages = append(pages, link[1])
	}
	if len(pages) == 0 {
		t.Fatalf("docs/README.md has no path for %q", reader)
	}
	return pages
}
