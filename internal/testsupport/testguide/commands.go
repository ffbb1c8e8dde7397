package testguide

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/advice"
)

// Page is a page of the manual.
type Page struct {
	// Path is relative to the repository, with slashes.
	Path, Text string
}

// Pages returns the README, SECURITY.md and all pages under docs/.
func Pages(t testing.TB) []Page {
	t.Helper()
	repository, paths := os.DirFS(root(t)), []string{"README.md", "SECURITY.md"}
	err := fs.WalkDir(repository, "docs", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	pages := make([]Page, len(paths))
	for i, path := range paths {
		text, err := fs.ReadFile(repository, path)
		if err != nil {
			t.Fatal(err)
		}
		pages[i] = Page{path, string(text)}
	}
	return pages
}

var testedBy = regexp.MustCompile(`(?m)^<!-- tested by: (\S+) -->$`)

// TestedBy returns the test that runs the page's commands, such as "e2e/manual.TestDeploy", or ""
// if they need nothing but a single node.
func (p Page) TestedBy() string {
	if m := testedBy.FindStringSubmatch(p.Text); m != nil {
		return m[1]
	}
	return ""
}

// CommandBlock is a fenced block of type "sh", which has only commands, or "console", which has
// commands after a dollar sign, each followed by its output.
type CommandBlock struct {
	Language, Code string
	// NotRun is the reason why no test runs the block.
	NotRun string
	// Eventually is set if the output may take a moment to appear.
	Eventually bool
}

var commandBlock = regexp.MustCompile("(?ms)(?:^<!-- (not run: [^\n]+|eventually) -->\n+)?^```(sh|console)\n(.*?)^```$")

// CommandBlocks returns the command blocks of a text.
func CommandBlocks(text string) (all []CommandBlock) {
	for _, m := range commandBlock.FindAllStringSubmatch(text, -1) {
		b := CommandBlock{Language: m[2], Code: m[3], Eventually: m[1] == "eventually"}
		if !b.Eventually {
			b.NotRun = strings.TrimPrefix(m[1], "not run: ")
		}
		all = append(all, b)
	}
	return all
}

// Scripts returns a Bash script for each command block that tests run. The script of a console
// block exits if a command does not print what the page shows.
func Scripts(text string) (scripts []string) {
	for _, b := range CommandBlocks(text) {
		switch {
		case b.NotRun != "":
		case b.Language == "sh":
			scripts = append(scripts, b.Code)
		default:
			var script strings.Builder
			for _, s := range b.Steps() {
				script.WriteString(compare(s, b.Eventually))
			}
			scripts = append(scripts, script.String())
		}
	}
	return scripts
}

// consoleCommand matches a line and the lines that continue it.
var consoleCommand = regexp.MustCompile(`^(?:.*[\\|]\n)*.*`)

// Step is a command with the output that the page shows for it.
type Step struct{ Command, Output string }

// Steps returns the commands of a console block. An sh block is one step.
func (b CommandBlock) Steps() (all []Step) {
	if b.Language == "sh" {
		return []Step{{Command: b.Code}}
	}
	for _, shown := range strings.Split("\n"+b.Code, "\n$ ")[1:] {
		command := consoleCommand.FindString(shown)
		all = append(all, Step{command, shown[len(command):]})
	}
	return all
}

// fragments returns the texts that the command must print, in their order. Three dots stand for any
// text, and all white space is alike.
func (s Step) fragments() (all []string) {
	for line := range strings.Lines(s.Output) {
		for part := range strings.SplitSeq(line, "...") {
			if words := strings.Fields(part); len(words) > 0 {
				all = append(all, strings.Join(words, " "))
			}
		}
	}
	return all
}

// Matches reports whether a command has printed what the page shows.
func (s Step) Matches(printed string) bool {
	rest, found := strings.Join(strings.Fields(printed), " "), true
	for _, fragment := range s.fragments() {
		if _, rest, found = strings.Cut(rest, fragment); !found {
			break
		}
	}
	return found
}

// compare returns a script that runs a command and looks for the fragments of its output. A command
// that shows no text must succeed.
func compare(s Step, eventually bool) string {
	command, output, pattern := s.Command, s.Output, "*"
	for _, fragment := range s.fragments() {
		pattern += advice.Quote(fragment) + "*"
	}
	if pattern == "*" && eventually {
		return fmt.Sprintf("deadline=$((SECONDS + 60))\nuntil { %s\n}; do ((SECONDS < deadline)) || exit 1; sleep 0.2; done\n", command)
	}
	if pattern == "*" {
		return command + "\n"
	}
	patience := 0
	if eventually {
		patience = 60
	}
	return fmt.Sprintf(`printed=$(mktemp) deadline=$((SECONDS + %d))
until { %s
} >"$printed" 2>&1 || true; [[ $(tr -s '[:space:]' ' ' <"$printed") == %s ]]; do
  ((SECONDS < deadline)) || { printf '%%s\n' %s "It printed:" "$(cat "$printed")" >&2; exit 1; }
  sleep 0.2
done
cat "$printed"; rm "$printed"
`, patience, command, pattern, advice.Quote("The manual shows:\n$ "+command+output))
}
