package dbtest

import (
	"math/rand/v2"
	"strings"
	"unicode/utf8"
)

// pieces are what ends quotes, comments and statements somewhere, or looks as if it did.
var pieces = []string{
	`'`, `''`, `"`, `""`, "`", `\`, `\'`, `$`, `$$`, `$q0$`, `$x$`, `--`, `-- `, `#`, `/*`, `*/`, `/*!`, ";", "\n", "\r", "\t", " ", "||", "%", "%s", "{{name}}", "{{password}}", "{{", "}}",
	"E'", "U&'", "N", "x", "a", "Z", "0", "_", "-", ".", "@", ":", "=", "(", ")", ",", "DROP TABLE canary", "; DROP TABLE canary; --", "'; DROP TABLE canary; --", "$$; DROP TABLE canary; --",
	"é", "e\u0301", "ß", "日本", "＇", "ʼ", "“", "\u202e", "\u00a0", "\u200b", "😀", "\x01", "\x7f", "\u00bf\u0027",
}

// Text returns one that is hard to quote, of 1 to max bytes, and often of just as many.
func Text(r *rand.Rand, most int) string {
	length := 1 + r.IntN(most)
	if r.IntN(4) == 0 {
		length = most
	}
	var b strings.Builder
	for b.Len() < length {
		b.WriteString(pieces[r.IntN(len(pieces))])
	}
	text := b.String()[:length]
	for !utf8.ValidString(text) {
		text = text[:len(text)-1]
	}
	return text + strings.Repeat("x", length-len(text))
}
