package enrolltoken

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

func wrapped(text string, width int, separator string) string {
	var lines []string
	for line := range slices.Chunk([]byte(text), width) {
		lines = append(lines, string(line))
	}
	return strings.Join(lines, separator)
}

func TestFindInPastedText(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"a", "ab", "abc"} { // each length modulo 3
		token, err := Encode(&conclavev1.EnrollmentInvitation{Secret: bytes.Repeat([]byte{0xfb}, SecretSize), Ca: make([]byte, 400), Username: name})
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{
			token, "`" + token + "`", "“" + token + "”.", "_" + token + "_", "  sam  " + token, token + "\n" + token,
			wrapped(token, 76, "\r\n"), wrapped(token, 3, "\n"), "> > " + wrapped(token, 70, "\n> > "), wrapped(token, 75, "=\n"),
			"It begins with cv-invite.\n```\n" + wrapped(token, 80, "\n") + "\n```\nThanks, Ada",
		} {
			if found, _ := Find(text); !slices.Equal(found, []string{token}) {
				t.Errorf("found %q in %q", found, text)
			}
		}
		for _, text := range []string{token[:len(token)-1], token[:100] + "x" + token[100:], invitationPrefix} {
			if found, partial := Find(text); found != nil || partial != text {
				t.Errorf("found %q and %q in %q", found, partial, text)
			}
		}
	}
}

func FuzzFind(f *testing.F) {
	f.Add("> cv-invite.AAAA\n> AAAA cv-enroll.A")
	f.Fuzz(func(t *testing.T, text string) {
		found, _ := Find(text)
		for _, token := range found {
			if again, _ := Find(token); !slices.Equal(again, []string{token}) {
				t.Errorf("%q is found as %q", token, again)
			}
		}
	})
}
