package namespace

import (
	"testing"

	"google.golang.org/protobuf/proto"
)

// What Vault's clients send becomes a message that can be stored, or an error.
func FuzzShare(f *testing.F) {
	for _, text := range []string{
		`{"key": "share"}`, `[]`,
	} {
		f.Add([]byte(text))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		if m, err := decodeShare(text); err == nil {
			if _, err := proto.Marshal(m); err != nil {
				t.Errorf("%s becomes %v: %v", text, m, err)
			}
		}
	})
}
