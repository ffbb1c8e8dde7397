package dotenv

import (
	"fmt"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// pasteMarks are what a copy from a web page, a chat or an editor adds to a file, often invisibly.
var pasteMarks = []struct {
	pattern lazyregexp.Regexp
	advice  string
}{
	{lazyregexp.New("(?m)^[ \t]*(```|~~~)"), "is a Markdown code fence; remove both fences"},
	{lazyregexp.New(`[\x{a0}\x{2007}\x{202f}]`), "has a no-break space; replace it with a space, unless it belongs to a value"},
	{lazyregexp.New(`[\x{200b}-\x{200f}\x{2060}\x{feff}]`), "has an invisible character; remove it, unless it belongs to a value"},
	{lazyregexp.New(`(?m)^[ \t]*/[/*]`), "is a comment, which neither JSON nor a .env file can have in this form; remove it"},
}

// Explained adds the first trace of pasting to the error of a file that cannot be parsed.
func Explained(text string, failure error) error {
	for _, mark := range pasteMarks {
		if at := mark.pattern.FindIndex([]byte(text)); at != nil {
			return fmt.Errorf("%w\nline %d %s", failure, 1+strings.Count(text[:at[0]], "\n"), mark.advice)
		}
	}
	return failure
}
