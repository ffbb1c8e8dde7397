package postgresql

import (
	"strings"
	"testing"
)

func TestVerifier(t *testing.T) {
	t.Parallel()
	if _, err := verifier("ﬁ ligature"); err == nil || !strings.Contains(err.Error(), "password policy") {
		t.Errorf("a password that clients spell differently: %v", err)
	}
}
