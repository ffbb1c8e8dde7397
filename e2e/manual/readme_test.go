//go:build accept && linux

package manual

import (
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
)

// The first two blocks of the README run as written, with the built binary in place of `go run`.
func TestReadmeCommands(t *testing.T) {
	t.Parallel()
	all := blocks(t, "README.md")
	if len(all) < 2 {
		t.Fatalf("README.md has %d shell blocks, want one for each of two terminals", len(all))
	}
	built := strings.NewReplacer("go run ./cmd/conclave ", "conclave ").Replace
	first := strings.Split(strings.TrimSpace(regexp.MustCompile(` *#.*`).ReplaceAllString(all[0], "")), "\n")
	if len(first) != 2 || !strings.HasPrefix(first[0], "go run ") || first[1] != "make test" {
		t.Fatalf("README.md begins with %q, want a `go run` command and `make test`", first)
	}
	s := newDevShell(t)
	s.dev(built(first[0]))

	const password = "typed-at-the-prompt"
	stdout := s.interact(built(all[1]), password+"\n")
	for _, row := range []string{`user\s+app`, `password\s+` + password} {
		if !regexp.MustCompile(`(?m)^\s*` + row + `$`).MatchString(stdout) {
			t.Errorf("the second terminal printed no row %s:\n%s", row, stdout)
		}
	}
}

// interact runs a script on a terminal at which some input is typed, and returns its standard
// output. That output is not the terminal, so it has no echo of the input.
func (s *shell) interact(script, typed string) string {
	s.t.Helper()
	keyboard, terminal := openTerminal(s.t)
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
	c := s.command(script)
	c.Stdin, c.Stdout, c.Stderr = terminal, &stdout, terminal
	err := c.Run()
	_ = terminal.Close()
	if err != nil {
		s.t.Fatalf("%s: %v\n%s%s", script, err, &stdout, <-screen)
	}
	return stdout.String()
}

func openTerminal(t *testing.T) (keyboard, terminal *os.File) {
	t.Helper()
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	if err == nil {
		err = unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0)
	}
	var n uint32
	if err == nil {
		n, err = unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	}
	if err == nil {
		terminal, err = os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	}
	if err != nil {
		t.Fatal(err)
	}
	return keyboard, terminal
}
