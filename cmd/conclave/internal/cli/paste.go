package cli

import (
	"cmp"
	"errors"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	"github.com/conclave-secrets/conclave/internal/enrolltoken"
)

const (
	// pasteGap is the longest pause within one paste, and scriptGap that between a script's lines.
	pasteGap  = 200 * time.Millisecond
	scriptGap = 5 * time.Second
	// maxPaste bounds the text in which a token is sought.
	maxPaste = 64 << 10
	// minLoginToken is the length from which a single word is a token, and no name before one.
	minLoginToken = 24
)

// ErrSeveralTokens keeps a person from accepting the invitation of a colleague.
var ErrSeveralTokens = errors.New("the input has several invitations or tokens; provide only your own")

// lineSource is a terminal or a pipe.
type lineSource interface {
	// next returns a line, and blocks until there is one.
	next() (string, error)
	// arrives reports whether more input is there, or comes within a time.
	arrives(wait time.Duration) bool
}

// ReadToken is ReadSecret for input that can be an invitation or an enrollment token, which mail
// and chat wrap, quote and surround with words. It returns any other input's first line. It does
// not wait for the end of a pipe, which can have the answers to further prompts.
func ReadToken(c *cobra.Command, question string) (string, error) {
	if !Interactive() {
		text, err := readPaste(pipedLines{c}, nil)
		if errors.Is(err, io.EOF) {
			return "", Usagef("no %s on standard input", strings.ToLower(question))
		}
		token, ambiguous := tokenIn(text)
		return token, cmp.Or(err, ambiguous)
	}
	return promptToken(c, question)
}

func promptToken(c *cobra.Command, question string) (string, error) {
	Spinner.Stop()
	keys, restore, err := openKeyboard()
	if err != nil {
		return "", err
	}
	defer c.PrintErrln()
	defer restore()
	c.PrintErrf("%s (hidden): ", question)
	var askForRest func()
	if MayAsk(c) {
		askForRest = func() { c.PrintErr("\r\nThat is incomplete. Paste the rest, or press Enter to stop: ") }
	}
	text, err := readPaste(keys, askForRest)
	if MayAsk(c) && !isLoginToken(text) { // a script can have sent its next answers already
		text += keys.rest()
	}
	token, ambiguous := tokenIn(text)
	return token, cmp.Or(err, ambiguous)
}

// ReadTokenFile is ReadToken for a file, or for all of standard input.
func ReadTokenFile(c *cobra.Command, file string) (string, error) {
	text, err := ReadAll(c, file)
	if err != nil {
		return "", err
	}
	return tokenIn(string(text[:min(len(text), maxPaste)]))
}

// tokenIn returns the invitation or enrollment token in a text, even if it is incomplete. Without
// one, it returns the first line.
func tokenIn(text string) (string, error) {
	complete, partial := enrolltoken.Find(text)
	switch len(complete) {
	case 0:
		return cmp.Or(partial, firstLine(text)), nil
	case 1:
		return complete[0], nil
	}
	return "", ErrSeveralTokens
}

// readPaste returns the lines up to the end of a token. Without askForRest, nobody is expected to
// complete a partial one.
func readPaste(in lineSource, askForRest func()) (string, error) {
	text, err := in.next()
	if err != nil {
		return "", err
	}
	for len(text) < maxPaste {
		complete, partial := enrolltoken.Find(text)
		asked := false
		switch {
		case complete != nil, isLoginToken(text):
			return text, nil
		case in.arrives(pasteGap):
		case partial == "":
			return text, nil
		case askForRest != nil:
			askForRest()
			asked = true
		case !in.arrives(scriptGap):
			return text, nil
		}
		line, err := in.next()
		if errors.Is(err, io.EOF) || asked && isLastEmptyLine(in, line) {
			break
		} else if err != nil {
			return "", err
		}
		text += "\n" + line
	}
	return text, nil
}

func isLastEmptyLine(in lineSource, line string) bool { return line == "" && !in.arrives(pasteGap) }

// isLoginToken reports whether text is one long word that begins no invitation or enrollment token.
func isLoginToken(text string) bool {
	if len(text) < minLoginToken || strings.ContainsAny(text, " \t\n") {
		return false
	}
	complete, partial := enrolltoken.Find(text)
	return complete == nil && partial == ""
}

func firstLine(text string) string {
	line, _, _ := strings.Cut(strings.TrimLeft(text, "\n"), "\n")
	return line
}

type pipedLines struct{ c *cobra.Command }

func (p pipedLines) next() (string, error) {
	line, err := InputLines(p.c).Next()
	return string(line), err
}

func (p pipedLines) arrives(wait time.Duration) bool {
	return InputLines(p.c).HasBuffered() || inputArrives(wait)
}

// DiscardPaste consumes the rest of a paste that was rejected, which the shell would run.
func DiscardPaste() {
	if keys, restore, err := openKeyboard(); err == nil {
		keys.rest()
		restore()
	}
}

// keyboard reads a terminal in raw mode. In its usual mode, a terminal would echo between lines,
// cut a long line, and withhold a last line without a line break.
type keyboard struct {
	previous  byte
	interrupt func()
}

func openKeyboard() (keys *keyboard, restore func(), err error) {
	fd := int(os.Stdin.Fd())
	state, err := term.MakeRaw(fd)
	if err != nil {
		return nil, nil, err
	}
	release := exitOnInterrupt(fd, state)
	return &keyboard{interrupt: func() { exitInterrupted(fd, state) }}, func() {
		release()
		_ = term.Restore(fd, state)
	}, nil
}

func (*keyboard) arrives(wait time.Duration) bool { return inputArrives(wait) }

func (k *keyboard) next() (string, error) {
	const ctrlC, ctrlD, ctrlU, backspace = 0x03, 0x04, 0x15, 0x7f
	var line []byte
	for len(line) < maxPaste {
		var key [1]byte
		if _, err := os.Stdin.Read(key[:]); err != nil {
			return "", err
		}
		endsCRLF := k.previous == '\r' && key[0] == '\n'
		k.previous = key[0]
		switch key[0] {
		case '\r', '\n':
			if !endsCRLF {
				return string(line), nil
			}
		case ctrlC:
			k.interrupt()
		case ctrlD, 0: // Linux stores a Ctrl-D that was typed before raw mode as 0
			if len(line) == 0 {
				return "", io.EOF
			}
		case ctrlU:
			line = nil
		case backspace, '\b':
			line = line[:max(len(line)-1, 0)]
		default:
			line = append(line, key[0])
		}
	}
	k.rest()
	return "", errors.New("the pasted line exceeds 64 KiB; check that it is the right text")
}

// rest consumes what remains of a paste, and returns its beginning.
func (k *keyboard) rest() string {
	text, chunk := []byte("\n"), make([]byte, 4096)
	for k.arrives(pasteGap) {
		n, err := os.Stdin.Read(chunk)
		if err != nil {
			break
		}
		if len(text) < maxPaste {
			text = append(text, chunk[:n]...)
		}
	}
	discardPendingInput()
	return string(text)
}
