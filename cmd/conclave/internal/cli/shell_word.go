package cli

import (
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var plainWord = lazyregexp.New(`^[\w./:@-]+$`)

// ShellWord quotes a text for a POSIX shell, if it needs that.
func ShellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
