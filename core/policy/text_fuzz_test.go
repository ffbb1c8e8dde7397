package policy_test

import (
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/core/policy"
)

// What Vault's clients send becomes the text of a policy, or an error.
func FuzzText(f *testing.F) {
	for _, text := range []string{`{"policy": "cGF0aCAiYSIge30="}`, `{"rules": "path \"a\" {}"}`, `{"policy": 1}`, `[]`, "{\"policy\": \"" + strings.Repeat("\xf6", 20) + "\"}"} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		// A byte that is not UTF-8 becomes U+FFFD, which has three bytes.
		if text, err := policy.DecodeText(in); err == nil && utf8.RuneCountInString(text) > len(in) {
			t.Errorf("%s becomes %s", in, text)
		}
	})
}
