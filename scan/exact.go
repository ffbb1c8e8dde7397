package scan

import (
	"cmp"
	"sort"
	"strings"
	"unicode"

	"github.com/conclave-secrets/conclave/internal/codec"
)

// setExact adds the values that the program which reads the file sees. Detectors can cut a value at
// punctuation, or leave an escape in it.
func setExact(src *source, whole []byte, all []*candidate) {
	var file *codec.File
	for _, c := range all {
		if whole == nil || c.rank == rankRule || c.Decoded {
			continue
		}
		if file == nil {
			decoded, err := codec.Decode(strings.ReplaceAll(cmp.Or(src.format, src.Path), "!", "/"), whole)
			if err != nil {
				return
			}
			file = &decoded
		}
		if f, ok := file.At(c.line, c.value); ok && f.Exact && beginsAlike(f.Value, c.value) {
			if c.rank != rankKnown {
				c.exact = f.Value
			}
			// At returns one field, but a line can have the value for several accounts.
			first := sort.Search(len(file.Fields), func(i int) bool { return file.Fields[i].Line >= f.Line })
			for _, same := range file.Fields[first:] {
				if same.Line > f.Line {
					break
				}
				if same.Account != nil && same.Value == f.Value {
					c.accounts = withAccounts(c.accounts, *same.Account)
				}
			}
		}
	}
}

// beginsAlike is false for a field that only contains the secret, such as a command.
func beginsAlike(field, found string) bool {
	word := strings.IndexFunc(found+" ", func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
	return strings.HasPrefix(field, found[:word]) && strings.Index(field, found) <= 0
}
