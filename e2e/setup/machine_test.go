//go:build accept && linux

package setup

import (
	"bufio"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// machine runs "conclave operator setup --config" beside a node without a cluster.
type machine struct {
	*harness.Cluster
	t    *testing.T
	node *harness.Node
	// memory stands in for /run, and usb for storage that leaves the server.
	memory, usb string
}

func newMachine(t *testing.T) *machine {
	m := &machine{Cluster: harness.New(t, harness.Options{Nodes: 1}), t: t, memory: t.TempDir(), usb: t.TempDir()}
	m.node, m.CommandEnv = m.Nodes[0], []string{"XDG_RUNTIME_DIR=" + m.memory}
	m.node.Configure("audit {}")
	return m
}

func (m *machine) must(err error) {
	if m.t.Helper(); err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) contains(text string, wanted ...string) {
	for _, want := range wanted {
		if m.t.Helper(); !strings.Contains(text, want) {
			m.t.Fatalf("want %q in:\n%s", want, text)
		}
	}
}

func (m *machine) args(flags ...string) []string {
	return append([]string{"operator", "setup", "--timeout", "2m", "--config", m.node.ConfigFile()}, flags...)
}

// scripted has an answer to each question. Later flags replace them.
func (m *machine) scripted(flags ...string) []string {
	return slices.Concat(m.args("--operator", "ada,ben", "--team", "web", "--seal", "shares", "--out", m.usb, "--backup", m.Dir+"/backups"), flags)
}

func (m *machine) fails(want, stdin string, args ...string) string {
	m.t.Helper()
	out, err := m.Try(stdin, args...)
	if err == nil {
		m.t.Fatalf("%v succeeded:\n%s", args, out)
	}
	_, message, _ := strings.Cut(err.Error(), "\n")
	m.contains(message, want)
	return message
}

// addDiskKey pastes the block that setup asks for.
func (m *machine) addDiskKey(stdin string, args ...string) {
	m.node.Configure(regexp.MustCompile(`(?s)seal "file".*}`).FindString(m.fails("put these settings", stdin, args...)))
}

func (m *machine) read(name string) string {
	text, err := os.ReadFile(name)
	m.must(err)
	return string(text)
}

func (m *machine) write(text string) string {
	name := filepath.Join(m.t.TempDir(), "file")
	m.must(os.WriteFile(name, []byte(text), 0o600))
	return name
}

func (m *machine) share(n int) string { return m.read(fmt.Sprint(m.usb, "/share-", n)) }

// filesWith lists the files below dir that contain text.
func (m *machine) filesWith(dir, text string) (names []string) {
	m.must(filepath.WalkDir(dir, func(name string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() && e.Name() != "reserve" && strings.Contains(m.read(name), strings.TrimSpace(text)) {
			names = append(names, e.Name())
		}
		return err
	}))
	return names
}

func (m *machine) command(args ...string) *exec.Cmd {
	ctx, cancel := context.WithTimeout(m.t.Context(), 3*time.Minute)
	m.t.Cleanup(cancel)
	c := exec.CommandContext(ctx, harness.Binary(m.t, harness.Build{}), args...)
	c.Env = m.Environment()
	return c
}

func (m *machine) reboot() {
	m.node.Kill()
	m.must(os.RemoveAll(m.node.Dir + "/setup.sock")) // AwaitSetup looks for it
	m.node.Start()
}

// conversation is a command at a terminal.
type conversation struct {
	*machine
	process  *exec.Cmd
	keyboard *os.File
	screen   *bufio.Reader
}

func (m *machine) atTerminal(args ...string) conversation {
	return m.startAtTerminal(m.command(args...))
}

// atShell is atTerminal for a command that a person types: a shell gives it its own process group.
func (m *machine) atShell(args ...string) conversation {
	c := m.command(args...)
	c.SysProcAttr = &unix.SysProcAttr{Setpgid: true}
	c.Env = append(c.Env, "CI=")
	return m.startAtTerminal(c)
}

func (m *machine) startAtTerminal(c *exec.Cmd) conversation {
	keyboard, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	m.must(err)
	m.t.Cleanup(func() { _ = keyboard.Close() })
	m.must(unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	n, err := unix.IoctlGetUint32(int(keyboard.Fd()), unix.TIOCGPTN)
	m.must(err)
	terminal, err := os.OpenFile(fmt.Sprint("/dev/pts/", n), os.O_RDWR|unix.O_NOCTTY, 0)
	m.must(err)
	defer terminal.Close()
	c.Stdin, c.Stdout, c.Stderr = terminal, terminal, terminal
	m.must(c.Start())
	return conversation{m, c, keyboard, bufio.NewReader(keyboard)}
}

// until returns the output up to a text, or all of it if the command exits first.
func (c conversation) until(text string) (shown string) {
	for !strings.HasSuffix(shown, text) {
		r, _, err := c.screen.ReadRune()
		if err != nil {
			break
		}
		shown += string(r)
	}
	return shown
}

// reply takes pairs of a prompt and its answer.
func (c conversation) reply(dialog ...string) (shown string) {
	c.t.Helper()
	for pair := range slices.Chunk(dialog, 2) {
		shown = c.until(pair[0])
		c.contains(shown, pair[0])
		_, err := fmt.Fprintln(c.keyboard, pair[1])
		c.must(err)
	}
	return shown
}

func (c conversation) finish() string {
	shown := c.until("\x00")
	if err := c.process.Wait(); err != nil {
		c.t.Fatalf("%v\n%s", err, shown)
	}
	return shown
}
