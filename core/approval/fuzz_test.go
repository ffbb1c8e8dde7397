package approval

import (
	"strings"
	"testing"
	"unicode/utf8"
)

func FuzzParseOptions(f *testing.F) {
	for _, seed := range []string{"INC-7", "f%C3%BCr%20100%25", "%", "%0A", "%FF"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, header string) {
		o, err := ParseOptions(Repeat, header)
		if err == nil && (!utf8.ValidString(o.Reason) || strings.ContainsAny(o.Reason, "\r\n\x1b")) {
			t.Errorf("accepted the reason %q", o.Reason)
		}
	})
}
