//go:build accept && linux

package manual

import (
	"io"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testterminal"
)

// The README's commands run as written and print what it shows.
func TestReadmeCommands(t *testing.T) {
	t.Parallel()
	followReadme(t, newShell(t))
}

func followReadme(t *testing.T, s *shell) {
	t.Helper()
	all := blocks(t, "README.md")
	if len(all) != 2 {
		t.Fatalf("README.md has %d command blocks, want one for each of two terminals", len(all))
	}
	if first := strings.TrimSpace(all[0]); strings.Contains(first, "\n") {
		t.Fatalf("README.md begins with %q, want one command", first)
	}
	// The shell's directory stands for the clone. Its Makefile is the real one, but the compiler
	// does nothing, because the binary is there already. Only the README's own line puts it in the
	// PATH.
	s = &shell{s.t, s.dir, append(slices.Clone(s.env), "GO=true", "ROOT="+harness.Root())}
	s.run(`mkdir bin; ln -s "$(command -v conclave)" bin; ln -s "$ROOT/Makefile" .`)
	s.env = append(s.env, "PATH="+os.Getenv("PATH"))
	s.dev(all[0])

	// The script fails unless the output matches. Enter accepts the suggested service.
	if stdout := s.interact(all[1], "\n"); !strings.Contains(stdout, "correct-horse") {
		t.Errorf("the second terminal did not print the password:\n%s", stdout)
	}
}

// typedImport gives "env import" a terminal and a process group of its own, because it asks no
// question in a script.
const typedImport = `conclave() {
	if [[ $1 == env && $2 == import ]]; then CI= NO_COLOR=1 script -qec "exec conclave $*" /dev/null; else command conclave "$@"; fi
}
`

// interact runs a script on a terminal at which some input is typed, and returns its standard
// output. That output is not the terminal, so it has no echo of the input.
func (s *shell) interact(script, typed string) string {
	s.t.Helper()
	keyboard, terminal, err := testterminal.Open()
	if err != nil {
		s.t.Fatal(err)
	}
	defer keyboard.Close()
	screen := make(chan []byte, 1)
	go func() {
		b, _ := io.ReadAll(keyboard) // fails when the terminal closes
		screen <- b
	}()
	if _, err := keyboard.WriteString(typed); err != nil {
		s.t.Fatal(err)
	}
	var stdout strings.Builder
	c := s.command(typedImport + script)
	c.Stdin, c.Stdout, c.Stderr = terminal, &stdout, terminal
	err = c.Run()
	_ = terminal.Close()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s%s", script, err, &stdout, <-screen)
	}
	return stdout.String()
}
