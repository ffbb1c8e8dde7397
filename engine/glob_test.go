package engine

import "testing"

func TestGlob(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		pattern, text string
		want          bool
	}{
		{"a", "a", true},
		{"a", "ab", false},
		{"", "", true},
		{"", "a", false},
		{"*", "", true},
		{"*", "a", true},
		{"a*", "a", true},
		{"a*", "ba", false},
		{"*a", "ba", true},
		{"*a", "ab", false},
		{"a*a", "a", false},
		{"a*a", "aa", true},
		{"a*b*c", "a-b-c", true},
		{"a*b*c", "a-c-b", false},
		{"a*b*c", "abc", true},
		{"a*bc*c", "abc", false},
		{"**", "x", true},
		{"spiffe://prod/*", "spiffe://prod.evil/x", false},
		{"refs/heads/*", "refs/heads/a/b", true},
		{"a?", "ab", false},
	} {
		if got := Glob(tt.pattern, tt.text); got != tt.want {
			t.Errorf("%q fits %q: %t", tt.text, tt.pattern, got)
		}
	}
}
