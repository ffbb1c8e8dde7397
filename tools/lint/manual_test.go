package lint

import (
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

var (
	fenced  = regexp.MustCompile("(?ms)^ *```(\\S*)\n(.*?)^ *```$")
	link    = regexp.MustCompile(`\]\(([^):\s]+)\)`)
	heading = regexp.MustCompile(`(?m)^#+ (.*)`)
	notSlug = regexp.MustCompile(`[^\pL\pN _-]`)
)

// Each command block runs in a test or says why it cannot. cmd/conclave.TestManual runs the pages
// that name no other test.
func TestManualCommandsAreTested(t *testing.T) {
	t.Parallel()
	run, marked := 0, 0
	for _, page := range testguide.Pages(t) {
		fences := 0
		for _, m := range fenced.FindAllStringSubmatch(page.Text, -1) {
			switch m[1] {
			case "sh", "console":
				fences++
			case "", "bash", "shell":
				t.Errorf("%s: a block has the type %q; use sh or console for commands, and text for other text", page.Path, m[1])
			}
		}
		blocks := testguide.CommandBlocks(page.Text)
		if len(blocks) != fences {
			t.Errorf("%s: tests do not find indented command blocks", page.Path)
		}
		for _, b := range blocks {
			if b.NotRun != "" {
				marked++
			} else {
				run++
			}
		}
		if test := page.TestedBy(); test != "" && !readsPage(t, test, page.Path) {
			t.Errorf("%s: the test %s does not exist, or its package does not read this page", page.Path, test)
		}
	}
	if run == 0 {
		t.Error("no command blocks were found")
	}
	t.Logf("%d command blocks run in tests, and %d are marked with the reason why they cannot", run, marked)
}

func readsPage(t *testing.T, test, page string) bool {
	directory, name, _ := strings.Cut(test, ".")
	sources, _ := filepath.Glob(filepath.Join(root(t), directory, "*_test.go"))
	var exists, reads bool
	for _, source := range sources {
		text, err := os.ReadFile(source)
		if err != nil {
			t.Fatal(err)
		}
		exists = exists || strings.Contains(string(text), "func "+name+"(")
		reads = reads || strings.Contains(string(text), strings.TrimPrefix(page, "docs/")+`"`)
	}
	return exists && reads
}

// Each link leads to a file and a heading that exist, and the index lists each page.
func TestManualLinksResolve(t *testing.T) {
	t.Parallel()
	pages, indexed := append(testguide.Pages(t), changelog(t)), map[string]bool{"docs/README.md": true}
	for _, page := range pages {
		for _, m := range link.FindAllStringSubmatch(fenced.ReplaceAllString(page.Text, ""), -1) {
			file, anchor, _ := strings.Cut(m[1], "#")
			target := page.Path
			if file != "" {
				target = path.Join(path.Dir(page.Path), file)
			}
			indexed[target] = indexed[target] || page.Path == "docs/README.md"
			if _, err := os.Stat(filepath.Join(root(t), target)); err != nil {
				t.Errorf("%s links to %s, which does not exist", page.Path, m[1])
			} else if anchor != "" && !hasAnchor(t, target, anchor) {
				t.Errorf("%s links to %s, which has no such heading", page.Path, m[1])
			}
		}
	}
	for _, page := range pages {
		if strings.HasPrefix(page.Path, "docs/") && !indexed[page.Path] && !indexed[path.Dir(page.Path)] {
			t.Errorf("docs/README.md does not list %s", page.Path)
		}
	}
}

func changelog(t *testing.T) testguide.Page {
	return testguide.Page{Path: "CHANGELOG.md", Text: testguide.Document(t, "../CHANGELOG.md")}
}

// releaseProblems checks the changelog's text for one release. A release omits the sections for
// which it has no entries, except for its highlights.
func releaseProblems(release string) (problems []string) {
	var titles []string
	bodies := map[string]string{}
	for _, section := range strings.Split(release, "\n### ")[1:] {
		title, body, _ := strings.Cut(section, "\n")
		titles, bodies[title] = append(titles, title), body
	}
	first := slices.DeleteFunc([]string{"Data loss", "Security", "Upgrade steps"}, func(title string) bool { return !slices.Contains(titles, title) })
	first = append(first, "Highlights")
	if len(titles) < len(first) || !slices.Equal(titles[:len(first)], first) {
		problems = append(problems, "it must begin with the sections "+strings.Join(first, ", "))
	}
	if strings.Count(bodies["Highlights"], "\n- ") > 10 {
		problems = append(problems, "it has more than ten highlights")
	}
	if steps, found := bodies["Upgrade steps"]; found && !strings.Contains(steps, "\n- [ ] ") {
		problems = append(problems, "its upgrade steps must be a checklist")
	}
	return problems
}

func TestReleasesBeginWithWhatOperatorsMustKnow(t *testing.T) {
	t.Parallel()
	for _, release := range strings.Split(changelog(t).Text, "\n## ")[1:] {
		for _, problem := range releaseProblems(release) {
			t.Errorf("%s: %s", strings.Fields(release)[0], problem)
		}
	}
}

func TestReleaseRules(t *testing.T) {
	t.Parallel()
	const security, steps, highlights, fixed = "\n### Security\n", "\n### Upgrade steps\n", "\n### Highlights\n", "\n### Fixed\n"
	for text, want := range map[string]int{
		highlights: 0,
		security + steps + "\n- [ ] a" + highlights + fixed: 0,
		security:                                 1,
		highlights + security:                    1,
		security + fixed + highlights:            1,
		steps + "\n- a" + highlights:             1,
		highlights + strings.Repeat("\n- a", 11): 1,
	} {
		if got := releaseProblems(text); len(got) != want {
			t.Errorf("%q: found %q, want %d problems", text, got, want)
		}
	}
}

// anchorsByPage caches the results of readAnchors, because most pages have many links to them.
var anchorsByPage sync.Map

func hasAnchor(t *testing.T, page, anchor string) bool {
	anchors, cached := anchorsByPage.Load(page)
	if !cached {
		anchors = readAnchors(t, page)
		anchorsByPage.Store(page, anchors)
	}
	return slices.Contains(anchors.([]string), anchor)
}

func readAnchors(t *testing.T, page string) (anchors []string) {
	text, err := os.ReadFile(filepath.Join(root(t), page))
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range heading.FindAllStringSubmatch(fenced.ReplaceAllString(string(text), ""), -1) {
		anchors = append(anchors, strings.ReplaceAll(notSlug.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-"))
	}
	return anchors
}
