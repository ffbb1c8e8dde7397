package engine

import (
	"strings"
	"testing"
)

func FuzzRevocation(f *testing.F) {
	for _, line := range []string{"5d41402abc4b2a76 3a:f1:09 1798761600 1", " 00000000000000ff 0 0", "a b -1 0", "a  0 0"} {
		f.Add(line)
	}
	f.Fuzz(func(t *testing.T, line string) {
		r, ok := ParseRevocation(line)
		if again, same := ParseRevocation(r.String()); ok && (!same || again != r || strings.Contains(r.Serial, " ")) {
			t.Errorf("%q is read as %v, and then as %v", line, r, again)
		}
	})
}

func TestMatchName(t *testing.T) {
	t.Parallel()
	for pair, want := range map[[2]string]bool{
		{"a.example.com", "A.Example.com."}: true, {"a.example.com", "*.example.com"}: true, {"*.example.com", "a.b.example.com"}: true,
		{"a.b.example.com", "*.example.com"}: false, {"*.example.com", "example.com"}: false, {"*.example.com", "badexample.com"}: false, {"ada", "adam"}: false,
	} {
		if MatchName(pair[0], pair[1]) != want {
			t.Errorf("%q: want %t", pair, want)
		}
	}
}
