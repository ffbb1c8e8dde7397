package testguide

import (
	"strings"
	"testing"
)

// Policy returns the text that a page gives to "conclave policy write NAME".
func Policy(t testing.TB, page, name string) string {
	t.Helper()
	_, rest, begins := strings.Cut(Document(t, page), "\nconclave policy write "+name+" - <<'EOF'\n")
	text, _, ends := strings.Cut(rest, "\nEOF\n")
	if !begins || !ends {
		t.Fatalf("docs/%s does not write the policy %s", page, name)
	}
	return text + "\n"
}
