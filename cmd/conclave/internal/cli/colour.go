package cli

import (
	"fmt"
	"os"
	"strings"

	"golang.org/x/term"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// colour is a parameter of ECMA-48's "select graphic rendition". It only repeats what words say.
type colour string

const (
	bold   colour = "1"
	red    colour = "1;31"
	yellow colour = "33"
)

func (c colour) paint(text string) string { return "\x1b[" + string(c) + "m" + text + "\x1b[0m" }

// on paints text that goes to a file, if that takes colours.
func (c colour) on(f *os.File, text string) string {
	if !takesColours(f) {
		return text
	}
	return c.paint(text)
}

func takesColours(f *os.File) bool { return os.Getenv("NO_COLOR") == "" && takesEscapes(f) }

func takesEscapes(f *os.File) bool {
	kind := os.Getenv("TERM")
	return kind != "" && kind != "dumb" && term.IsTerminal(int(f.Fd()))
}

var (
	marks  = lazyregexp.New(`\((deleted|expired)\)`)
	alarms = lazyregexp.New(`(?m)^ALARM\b`)
)

// coloured is a text for a terminal. It is painted after its columns are laid out.
func coloured(text fmt.Stringer) string {
	switch text := text.(type) {
	case Table:
		header, rows, _ := strings.Cut(text.String(), "\n")
		return bold.paint(header) + "\n" + marks.ReplaceAllStringFunc(rows, yellow.paint)
	case Facts:
		return alarms.ReplaceAllStringFunc(text.String(), red.paint)
	case Sections:
		return text.join(coloured)
	}
	return text.String()
}
