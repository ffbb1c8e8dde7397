package cli

import (
	"cmp"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/internal/enrolltoken"
)

const (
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
	return prompt(c, hidden(question), func() (string, error) { return typedToken(c) })
}

func typedToken(c *cobra.Command) (string, error) {
	var askForRest func()
	if MayAsk(c) {
		askForRest = func() { c.PrintErr("\r\nThat is incomplete. Paste the rest, or press Enter to stop: ") }
	}
	text, err := readPaste(typedLines{}, askForRest)
	if err != nil {
		return "", err
	}
	if MayAsk(c) && !isLoginToken(text) { // a script can have sent its next answers already
		text += "\n" + keys.rest()
	}
	return tokenIn(text[:min(len(text), maxPaste)])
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

type typedLines struct{}

func (typedLines) next() (string, error) {
	line, err := keys.line()
	return string(line), err
}

func (typedLines) arrives(wait time.Duration) bool { return len(keys.text) > 0 || inputArrives(wait) }
