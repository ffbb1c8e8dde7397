//go:build linux

package company

import (
	"context"
	"maps"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
)

// Page says how a test follows a page of the manual.
type Page struct {
	// Skip is the reason why the whole page does not run.
	Skip string
	// Reader runs the page's commands in one shell, in a new directory.
	Reader *User
	// Others maps the beginning of a command to the person whom the page names for it.
	Others map[string]*User
	// Omit maps a regular expression to the reason why the text that it matches is left out.
	Omit map[string]string
	// Replace has pairs of the page's text and what differs here, such as an address.
	Replace []string
	// Before is a script that creates what the page assumes.
	Before string
	// After gets the output. It does what the page asks for in prose, and checks the outcome.
	After func(output string)
}

// Follow runs the pages that the manual's index lists for a reader, in their order. Each page with
// commands needs an entry.
func (c *Company) Follow(reader string, pages map[string]Page) {
	c.t.Helper()
	path := testguide.Path(c.t, reader)
	for name := range pages {
		if !slices.Contains(path, name) {
			c.t.Fatalf("%s is not on the path %q", name, reader)
		}
	}
	for _, name := range path {
		blocks := testguide.CommandBlocks(testguide.Document(c.t, name))
		switch page := pages[name]; {
		case page.Skip != "":
			c.t.Logf("%s does not run: %s", name, page.Skip)
		case page.Reader != nil:
			c.t.Logf("%s runs as %s", name, page.Reader.Name)
			output := page.Reader.Shell(page.Before + "\n" + c.script(name, page))
			if page.After != nil {
				page.After(output)
			}
		case len(blocks) > 0:
			c.t.Fatalf("%s has commands: name its reader, or the reason to skip it", name)
		}
	}
}

// script returns the commands of a page. It fails the test for an adjustment that the page no
// longer needs.
func (c *Company) script(name string, page Page) string {
	c.t.Helper()
	text := testguide.Document(c.t, name)
	replace := func(pattern, with string) {
		found := regexp.MustCompile(pattern)
		if !found.MatchString(text) {
			c.t.Fatalf("%s has no %q", name, pattern)
		}
		text = found.ReplaceAllLiteralString(text, with)
	}
	for _, pattern := range slices.Sorted(maps.Keys(page.Omit)) {
		c.t.Logf("%s omits %q: %s", name, pattern, page.Omit[pattern])
		replace(pattern, "")
	}
	for pair := range slices.Chunk(page.Replace, 2) {
		replace(regexp.QuoteMeta(pair[0]), pair[1])
	}
	for _, command := range slices.Sorted(maps.Keys(page.Others)) {
		// In the manual, a context with a person's name stands for their machine.
		u := page.Others[command]
		replace(regexp.QuoteMeta(command), "HOME="+u.Home+" "+strings.TrimSuffix(command, " --context "+u.Name))
	}
	return strings.Join(testguide.Scripts(text), "\n")
}

// Shell runs a Bash script that must succeed in a new directory, and returns both of its outputs.
func (u *User) Shell(script string) string {
	t := u.company.t
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	x := exec.CommandContext(ctx, "bash", "--norc", "-euo", "pipefail", "-c", "trap 'echo \"Failed: $BASH_COMMAND\" >&2' ERR\n"+script)
	x.Dir, x.Env, x.WaitDelay = t.TempDir(), u.env, time.Minute
	x.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	x.Cancel = func() error { return syscall.Kill(-x.Process.Pid, syscall.SIGKILL) }
	output, err := x.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", u.Name, err, output)
	}
	return string(output)
}
