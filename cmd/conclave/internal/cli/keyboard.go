package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/textfile"
)

// A terminal without bracketed paste sends a pasted line break like the Enter key. Only a pause
// shows that a paste has ended.
const (
	// pasteGap is the usual pause, and slowPasteGap is added where an early end would do harm.
	pasteGap     = 200 * time.Millisecond
	slowPasteGap = time.Second
	// scriptGap is the longest pause within text that is known to be incomplete.
	scriptGap = 5 * time.Second
)

// A terminal with bracketed paste sends these around each paste.
const pasteStart, pasteEnd = "\x1b[200~", "\x1b[201~"

// These stand for keys in keyboard.text, where \r and \n are pasted line breaks.
const (
	enterKey   = "\x00"
	endKey     = "\x04"
	controlKey = "\x01"
	escapeKey  = "\x1b"
)

var (
	errInterrupted = errors.New("interrupted")
	errPasteSize   = fmt.Errorf("the input exceeds %d MiB; check that it is the right text", textfile.MaxValue>>20)
	errPastedEarly = errors.New("the terminal may have cut a long text that was pasted before the prompt appeared; wait for the prompt")
	errControlKey  = errors.New("the input has a control character, for example from an arrow key; correct a typo with Backspace or Ctrl-U")
	errUnbracketed = errors.New("the input has several lines, and the terminal did not mark where the paste ends")
	errDoubled     = errors.New("an empty line follows each pasted line, which is how some terminals send Windows line endings")
)

// keyboard reads a terminal in raw mode. In its usual mode, a terminal would cut a long line, and
// leave the further lines of a paste to the shell.
type keyboard struct {
	// text is what no prompt has taken yet. A script can send several answers at once.
	text     []byte
	previous byte
	// pasting is true between pasteStart and pasteEnd, and bracketed from the first pasteStart on.
	pasting, bracketed bool
	// paused says that await has found the end of the input since the last key.
	paused bool
	// problem rejects all of text, once the paste has ended.
	problem error
}

// keys outlives a prompt, because standard input does.
var keys keyboard

// terminalLineLimit is the length at which a terminal cuts a line, unless it is in raw mode.
func terminalLineLimit() int {
	if runtime.GOOS == "linux" {
		return 4095
	}
	return 1023
}

// readTypedAhead takes what the terminal received before it was in raw mode.
func (k *keyboard) readTypedAhead() error {
	if !inputArrives(0) {
		return nil
	}
	n, err := k.read()
	if n >= terminalLineLimit() {
		k.reject(errPastedEarly)
	}
	return err
}

func (k *keyboard) read() (int, error) {
	var chunk [16 << 10]byte
	defer clear(chunk[:])
	n, err := os.Stdin.Read(chunk[:])
	for _, key := range chunk[:n] {
		k.press(key)
	}
	return n, err
}

func (k *keyboard) press(key byte) {
	const ctrlC, ctrlD, ctrlU, backspace = 0x03, 0x04, 0x15, 0x7f
	endsCRLF := k.previous == '\r' && key == '\n'
	k.previous, k.paused = key, false
	if len(k.text) > int(textfile.MaxValue) {
		k.reject(errPasteSize)
		k.take(len(k.text) - len(pasteEnd)) // the rest may begin that marker
	}
	if key == ctrlC {
		k.problem = errInterrupted
		return
	}
	if k.pasting {
		k.add(key)
		return
	}
	switch key {
	case '\r', '\n':
		if !endsCRLF {
			k.text = append(k.text, enterKey...)
		}
	case ctrlD, 0: // Linux stores a Ctrl-D that was typed before raw mode as 0
		if len(k.text) == k.entered() {
			k.text = append(k.text, endKey...)
		} else {
			k.add(key)
		}
	case ctrlU:
		k.text = k.text[:k.entered()]
	case backspace, '\b':
		_, size := utf8.DecodeLastRune(k.text[k.entered():])
		k.text = k.text[:len(k.text)-size]
	default:
		k.add(key)
	}
}

func (k *keyboard) add(key byte) {
	isControl := key < ' ' || key == 0x7f
	if isControl && !strings.ContainsRune("\t\r\n"+escapeKey, rune(key)) {
		key = controlKey[0]
	}
	k.text = append(k.text, key)
	if key != '~' {
		return
	}
	if before, found := bytes.CutSuffix(k.text, []byte(pasteStart)); found {
		k.text, k.pasting, k.bracketed = before, true, true
	} else if before, found := bytes.CutSuffix(k.text, []byte(pasteEnd)); found && k.pasting {
		k.text, k.pasting = before, false
	}
}

func (k *keyboard) reject(problem error) {
	if k.problem == nil {
		k.problem = problem
	}
}

// take removes the beginning of the text, and returns it.
func (k *keyboard) take(length int) []byte {
	taken := bytes.Clone(k.text[:length])
	clear(k.text[:length])
	k.text = k.text[length:]
	return taken
}

// entered returns the length of the text that Enter or Ctrl-D has completed.
func (k *keyboard) entered() int {
	return 1 + bytes.LastIndexAny(k.text, enterKey+endKey)
}

// await reads until Enter was pressed and nothing more arrives, unless an earlier prompt has left
// an answer.
func (k *keyboard) await(extraWait time.Duration) (err error) {
	if !k.paused || k.entered() == 0 {
		for err == nil && k.expectsMore(extraWait) {
			_, err = k.read()
		}
	}
	k.paused = true
	k.reject(err)
	if k.problem != nil {
		return k.discard(k.problem)
	}
	if bytes.HasPrefix(k.text, []byte(endKey)) {
		k.take(len(endKey))
		return io.EOF
	}
	return nil
}

func (k *keyboard) expectsMore(extraWait time.Duration) bool {
	switch {
	case inputArrives(pasteGap):
		return true
	case errors.Is(k.problem, errInterrupted):
		return false
	case k.pasting:
		return true
	case k.problem != nil:
		return inputArrives(slowPasteGap)
	case k.entered() == 0:
		return true
	case k.bracketed:
		return false
	case k.endsInsidePEM():
		return inputArrives(scriptGap)
	case k.hasSeveralLines():
		return inputArrives(slowPasteGap)
	}
	return inputArrives(extraWait)
}

func (k *keyboard) discard(problem error) error {
	clear(k.text)
	*k = keyboard{}
	return problem
}

func (k *keyboard) endsInsidePEM() bool {
	return bytes.LastIndex(k.text, []byte("-----BEGIN ")) > bytes.LastIndex(k.text, []byte("-----END "))
}

// hasSeveralLines ignores the line breaks in a bracketed paste.
func (k *keyboard) hasSeveralLines() bool {
	return bytes.Contains(bytes.TrimRight(k.text, enterKey+endKey), []byte(enterKey))
}

// line returns one line, and keeps any further ones for the next prompts.
func (k *keyboard) line() ([]byte, error) {
	if err := k.await(0); err != nil {
		return nil, err
	}
	skipLineBreaks := func() { k.take(len(k.text) - len(bytes.TrimLeft(k.text, "\r\n"))) }
	skipLineBreaks()
	line := k.take(bytes.IndexAny(k.text, "\r\n"+enterKey))
	skipLineBreaks()
	if bytes.HasPrefix(k.text, []byte(enterKey)) {
		k.take(len(enterKey))
	}
	if bytes.ContainsAny(line, controlKey+escapeKey) {
		return nil, k.discard(errControlKey)
	}
	return line, nil
}

// value returns all input, or none.
func (k *keyboard) value() ([]byte, error) {
	if err := k.await(slowPasteGap); err != nil {
		return nil, err
	}
	if k.hasSeveralLines() || !k.bracketed && k.endsInsidePEM() {
		return nil, k.discard(errUnbracketed)
	}
	value := k.take(bytes.Index(k.text, []byte(enterKey)))
	k.text = bytes.TrimLeft(k.text, enterKey)
	switch {
	case bytes.ContainsAny(value, controlKey+escapeKey):
		return nil, k.discard(errControlKey)
	case bytes.Contains(value, []byte("\n")): // the terminal passes line breaks unchanged
	case hasOnlyDoubledBreaks(value):
		return nil, k.discard(errDoubled)
	default:
		value = bytes.ReplaceAll(value, []byte("\r"), []byte("\n"))
	}
	return trimLine(value), nil
}

// hasOnlyDoubledBreaks reports whether the text may have had CRLF. Terminals send \r for \n, and
// xterm and tmux do so even after \r.
func hasOnlyDoubledBreaks(text []byte) bool {
	pairs := bytes.Count(text, []byte("\r\r"))
	return pairs > 0 && 2*pairs == bytes.Count(text, []byte("\r"))
}

// rest returns the lines that no prompt has taken, and removes them.
func (k *keyboard) rest() string {
	return strings.ReplaceAll(string(k.take(len(k.text))), enterKey, "\n")
}
