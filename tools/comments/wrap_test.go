package main

import (
	"strings"
	"testing"
)

func TestWrap(t *testing.T) {
	long := strings.TrimSpace(strings.Repeat("word ", 30))
	first := "// " + strings.TrimSpace(strings.Repeat("word ", 19))
	for name, test := range map[string]struct{ in, want string }{
		"a long line":                {"// " + long + "\n", first + "\n// " + strings.Repeat("word ", 10) + "word\n"},
		"a paragraph is filled anew": {"// " + long + "\n// end\n", first + "\n// " + strings.Repeat("word ", 11) + "end\n"},
		"others stay":                {"// short\n// lines\n//\n//\t" + long + "\n", ""},
		"a paragraph ends":           {"// " + long + "\n//\n// next\n", first + "\n// " + strings.Repeat("word ", 10) + "word\n//\n// next\n"},
		"after a block":              {"//\tx\n//\n// " + long + "\n", "//\tx\n//\n" + first + "\n// " + strings.Repeat("word ", 10) + "word\n"},
		"directives stay":            {"//go:generate " + long + "\n", ""},
		"text in code stays":         {"const s = `\n// " + long + "\n`\n", ""},
		"behind code":                {"const s = 1 // " + long + "\n", ""},
		"indented":                   {"func f() {\n\t// " + long + "\n}\n", "func f() {\n\t" + first[:len(first)-5] + "\n\t// " + strings.Repeat("word ", 11) + "word\n}\n"},
	} {
		if test.want == "" {
			test.want = test.in
		}
		got, err := wrap("x.go", []byte("package x\n\n"+test.in))
		if err != nil || string(got) != "package x\n\n"+test.want {
			t.Errorf("%s: %v\n%s", name, err, got)
		}
	}
}
