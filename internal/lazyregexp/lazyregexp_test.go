package lazyregexp

import (
	"strings"
	"testing"
)

func TestCheckFindsAnUnusedInvalidPattern(t *testing.T) {
	valid := New(`^a+$`)
	if err := Check(); err != nil || !valid.MatchString("aa") || valid.MatchString("ab") {
		t.Fatalf("a valid pattern does not work: %v", err)
	}
	const invalid = `(unclosed`
	New(invalid)
	defer delete(declared, invalid)
	if err := Check(); err == nil || !strings.Contains(err.Error(), invalid) {
		t.Errorf("got %v, want an error that names the pattern", err)
	}
}
