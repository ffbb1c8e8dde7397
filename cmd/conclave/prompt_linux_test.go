package main

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testterminal"
	"github.com/conclave-secrets/conclave/internal/textfile"
)

const bracketsOn, bracketsOff = "\x1b[?2004h", "\x1b[?2004l"

func bracketed(text string) string { return "\x1b[200~" + text + "\x1b[201~" }

// asPasted converts line breaks as terminals do.
func asPasted(text string) string { return strings.ReplaceAll(text, "\n", "\r") }

// dialog is a command at a pseudo-terminal.
type dialog struct {
	t                  *testing.T
	command            *exec.Cmd
	keyboard, terminal *os.File
	screen             *bufio.Reader
	shown              string
	mode               unix.Termios
	exited             chan struct{}
}

func openDialog(t *testing.T) *dialog {
	keyboard, terminal, err := testterminal.Open()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = keyboard.Close(), terminal.Close() })
	d := &dialog{t: t, keyboard: keyboard, terminal: terminal, screen: bufio.NewReader(keyboard), exited: make(chan struct{})}
	d.mode = d.currentMode()
	return d
}

func (d *dialog) currentMode() unix.Termios {
	mode, err := unix.IoctlGetTermios(int(d.terminal.Fd()), unix.TCGETS)
	if err != nil {
		d.t.Fatal(err)
	}
	return *mode
}

func (d *dialog) start(home string, args ...string) *dialog {
	d.command = exec.CommandContext(d.t.Context(), "conclave", args...)
	d.command.Env = []string{"HOME=" + home, "XDG_CONFIG_HOME=" + home, "TERM=xterm"}
	d.command.Dir, d.command.SysProcAttr = home, &syscall.SysProcAttr{Setsid: true}
	d.command.Stdin, d.command.Stderr = d.terminal, d.terminal
	if err := d.command.Start(); err != nil {
		d.t.Fatal(err)
	}
	go func() {
		_ = d.command.Wait()
		close(d.exited)
		_, _ = d.terminal.WriteString("<exited>")
	}()
	return d
}

// await reads the screen up to a text, or until the command has exited.
func (d *dialog) await(text string) {
	for start := len(d.shown); !strings.HasSuffix(d.shown[start:], text) && !strings.HasSuffix(d.shown, "<exited>"); {
		b, err := d.screen.ReadByte()
		if err != nil {
			d.t.Fatal(err)
		}
		d.shown += string(b)
	}
}

func (d *dialog) send(text string) {
	if _, err := d.keyboard.WriteString(text); err != nil {
		d.t.Fatal(err)
	}
}

// answer sends the pieces at the next prompt, which must outlast a pause before each further piece.
func (d *dialog) answer(pause time.Duration, pieces ...string) {
	d.await("(hidden): ")
	d.send(pieces[0])
	for i, piece := range pieces[1:] {
		select {
		case <-d.exited:
			d.t.Fatalf("the command exited after piece %d", i+1)
		case <-time.After(pause):
		}
		d.send(piece)
	}
}

// finish returns the exit code, and checks what the shell gets back.
func (d *dialog) finish() int {
	d.t.Helper()
	d.await("<exited>")
	if d.currentMode() != d.mode || strings.Count(d.shown, bracketsOn) != strings.Count(d.shown, bracketsOff) {
		d.t.Error("the terminal is not restored")
	}
	if left := unread(d.t, d.keyboard, d.terminal); left != "" {
		d.t.Errorf("the shell gets %.80q", left)
	}
	return d.command.ProcessState.ExitCode()
}

// homeWith returns a configuration directory with a context.
func homeWith(t *testing.T, config client.Config) string {
	home := t.TempDir()
	context, err := json.Marshal(config)
	dir := filepath.Join(home, "conclave")
	if err = errors.Join(err, os.Mkdir(dir, 0o700), os.WriteFile(filepath.Join(dir, "default.json"), context, 0o600)); err != nil {
		t.Fatal(err)
	}
	return home
}

func randomText(size int) string {
	var b strings.Builder
	for b.Len() < size {
		b.WriteString(rand.Text())
	}
	return b.String()[:size]
}

// pastedValue is input at the prompt for a value. It is stored, or else rejected with a reason.
type pastedValue struct {
	pieces         []string
	pause          time.Duration
	stored, reason string
}

func pastedValues() map[string]pastedValue {
	const severalLines, text = "did not mark where the paste ends", "pässwörd\t密码 🔑"
	key := string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: []byte(randomText(3300))}))
	header, body, _ := strings.Cut(asPasted(key), "\r")
	crlf := strings.ReplaceAll(key, "\n", "\r\n")
	stores := func(input, value string) pastedValue { return pastedValue{pieces: []string{input}, stored: value} }
	rejects := func(input, reason string) pastedValue { return pastedValue{pieces: []string{input}, reason: reason} }
	inPieces := func(input string, size int) (pieces []string) {
		for piece := range slices.Chunk([]byte(input), size) {
			pieces = append(pieces, string(piece))
		}
		return pieces
	}
	all := map[string]pastedValue{
		"bracketed key":              stores(bracketed(asPasted(key))+"\r", key),
		"bracketed key, LF":          stores(bracketed(key)+"\r", key),
		"bracketed key, CRLF":        stores(bracketed(crlf)+"\r", crlf),
		"bracketed key, no last LF":  stores(bracketed(asPasted(key[:len(key)-1]))+"\r", key[:len(key)-1]),
		"bracketed key, CRLF, xterm": rejects(bracketed(asPasted(crlf))+"\r", "Windows line endings"),
		"bracketed paragraphs":       stores(bracketed("a\rb\r\rc")+"\r", "a\nb\n\nc"),
		"bracketed, not UTF-8":       rejects(bracketed("p\xe4ss")+"\r", "not valid UTF-8"),
		"bracketed Ctrl-U":           rejects(bracketed("a\x15b")+"\r", "control character"),
		"key":                        rejects(asPasted(key)+"\r", severalLines),
		"key, LF":                    rejects(key, severalLines),
		"key, CRLF":                  rejects(crlf+"\r", severalLines),
		"two lines without Enter":    rejects("one\rtwo", severalLines),
		"corrected":                  stores("wrong\x15pä\x7fass\r", "pass"),
		"arrow key":                  rejects("pss\x1b[D\x1b[Da\r", "control character"),
		"empty":                      rejects("\r", "is empty"),
		"byte by byte":               {pieces: inPieces(text+"\r\n", 1), pause: time.Millisecond, stored: text},
		"bracketed, byte by byte":    {pieces: inPieces(bracketed(text+"\r\n"+text)+"\r", 1), pause: time.Millisecond, stored: text + "\r\n" + text},
		"stalled line":               {pieces: []string{"one", "two\r"}, pause: 2 * time.Second, stored: "onetwo"},
		"stalled bracketed lines":    {pieces: []string{"\x1b[200~one\r", "two\x1b[201~", "\r"}, pause: 2 * time.Second, stored: "one\ntwo"},
		"stalled key":                {pieces: []string{header + "\r", body}, pause: 2 * time.Second, reason: severalLines},
	}
	const limit = 1<<20 - len(`{"value":""}`)
	sizes := []int{4095, 4096, 64<<10 + 1, limit}
	for size := 4097; size < testsize.Rounds(limit, 0); size += size / 3 {
		sizes = append(sizes, size)
	}
	for form, paste := range map[string]func(string) string{"": func(text string) string { return text }, "bracketed ": bracketed} {
		for _, size := range sizes {
			value := randomText(size)
			all[fmt.Sprint(form, size, " bytes")] = stores(paste(value)+"\r", value)
		}
		all[form+"non-ASCII"] = stores(paste(text)+"\r", text)
		all[form+"trailing newline"] = stores(paste(text+"\r")+"\r", text)
		all[form+"over the server's limit"] = rejects(paste(randomText(limit+1))+"\r", "1 MiB")
		all[form+"over the prompt's limit"] = rejects(paste(strings.Repeat("a", int(textfile.MaxValue)+testsize.Rounds(20<<20, 100)))+"\r", "exceeds 16 MiB")
	}
	return all
}

// The prompt read one line in the terminal's canonical mode. It stored 4,095 bytes of a longer
// value, and left the body of a PEM key to the shell.
func TestPromptStoresAWholePasteOrNothing(t *testing.T) {
	t.Parallel()
	config := clienttest.Start(t, 1).Config
	home, kv := homeWith(t, config), clienttest.Connect(t, config).KV("secret")
	check := func(t *testing.T, d *dialog, path string, want pastedValue) {
		code := d.finish()
		secret, err := kv.Get(t.Context(), path)
		switch {
		case want.reason != "":
			if code == 0 || !errors.Is(err, client.ErrNotFound) || !strings.Contains(d.shown, want.reason) {
				t.Errorf("exit code %d, a read gives %v, and the screen shows %.500q", code, err, d.shown)
			}
		case code != 0 || err != nil:
			t.Errorf("exit code %d, a read gives %v, and the screen shows %.500q", code, err, d.shown)
		case secret.Field("value") != want.stored:
			t.Errorf("stored %d bytes, %.80q, instead of %d, %.80q", len(secret.Field("value")), secret.Field("value"), len(want.stored), want.stored)
		case !strings.Contains(d.shown, bracketsOn) || !strings.Contains(d.shown, "(hidden): "+bracketsOff):
			t.Errorf("the prompt echoes, or does not ask for bracketed paste: %.500q", d.shown)
		}
	}
	for name, test := range pastedValues() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := rand.Text()
			d := openDialog(t).start(home, "kv", "put", "secret/"+path, "value")
			d.answer(test.pause, test.pieces...)
			check(t, d, path, test)
		})
	}
	for arg, reason := range map[string]string{"value": "before the prompt appeared", "value=-": "the terminal cuts a line"} {
		t.Run("cut by the terminal, "+arg, func(t *testing.T) {
			t.Parallel()
			d, path := openDialog(t), rand.Text()
			d.send(randomText(4200) + "\r")
			d.await("\n") // the echo
			d.send("\x04")
			check(t, d.start(home, "kv", "put", "secret/"+path, arg), path, pastedValue{reason: reason})
		})
	}
}

func TestInterruptedPromptRestoresTheTerminal(t *testing.T) {
	t.Parallel()
	signal := func(s os.Signal) func(*dialog) { return func(d *dialog) { _ = d.command.Process.Signal(s) } }
	for name, interrupt := range map[string]func(*dialog){
		"Ctrl-C":            func(d *dialog) { d.send("abc\x03") },
		"Ctrl-C in a paste": func(d *dialog) { d.send("\x1b[200~one\r\x03two\r") },
		"SIGINT":            signal(syscall.SIGINT),
		"SIGTERM":           signal(syscall.SIGTERM),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := openDialog(t).start(t.TempDir(), "login")
			d.await("(hidden): ")
			interrupt(d)
			if code := d.finish(); code != 2 || strings.Contains(d.shown, "conclave:") {
				t.Errorf("exit code %d, and the screen shows %q", code, d.shown)
			}
		})
	}
}

// The prompts for key shares and passwords take one line each, however the lines arrive.
func TestScriptsAnswerSeveralPrompts(t *testing.T) {
	t.Parallel()
	cluster := clienttest.Start(t, 1)
	operator := homeWith(t, cluster.Config)
	run := func(t *testing.T, home string, args ...string) {
		if d := openDialog(t).start(home, args...); d.finish() != 0 {
			t.Fatal(d.shown)
		}
	}
	run(t, operator, "auth", "enable", "userpass")
	var shares []string
	for _, share := range cluster.Shares {
		shares = append(shares, string(share))
	}
	// Each way sends the answers, and may send surplus lines after them.
	for name, send := range map[string]func(d *dialog, start func(), answers, surplus []string){
		"line-by-line": func(d *dialog, start func(), answers, _ []string) {
			start()
			for _, line := range answers {
				d.answer(0, line+"\r")
			}
		},
		"at-once": func(d *dialog, start func(), answers, surplus []string) {
			start()
			d.answer(0, strings.Join(slices.Concat(answers, surplus), "\r\n")+"\r\n")
		},
		"in-advance": func(d *dialog, start func(), answers, surplus []string) {
			d.send(strings.Join(slices.Concat(answers, surplus), "\n") + "\n")
			start()
		},
	} {
		t.Run(name, func(t *testing.T) {
			begin := func(home string, answers, surplus []string, args ...string) *dialog {
				d := openDialog(t)
				send(d, func() { d.start(home, args...) }, answers, surplus)
				return d
			}
			succeeds := func(d *dialog) {
				t.Helper()
				if d.finish() != 0 {
					t.Fatal(d.shown)
				}
			}
			run(t, operator, "operator", "seal", "--yes")
			succeeds(begin(operator, shares[:3], shares[3:], "operator", "unseal"))

			const first, second = "correct-horse-77", "river-stone-lamp-91"
			home, login := homeWith(t, cluster.Config), []string{"login", "--context", "own", "--method", "userpass", "username=" + name}
			run(t, operator, "write", "auth/userpass/users/"+name, "password="+first)
			succeeds(begin(home, []string{first, ""}, nil, login...))
			d := begin(home, []string{first, "", second, second}, []string{"n"}, "auth", "set-password", "--context", "own")
			if d.await("[y/N] "); name == "line-by-line" {
				d.send("n\r")
			}
			succeeds(d)
			succeeds(begin(home, []string{second, ""}, nil, login...))
		})
	}
}
