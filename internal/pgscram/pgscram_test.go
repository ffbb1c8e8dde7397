package pgscram

import (
	"encoding/base64"
	"errors"
	"testing"
)

// The salt and both keys are those of the example in RFC 7677, section 3.
func TestVerifier(t *testing.T) {
	t.Parallel()
	salt, _ := base64.StdEncoding.DecodeString("W22ZaJ0SNY7soEsUEjb6gQ==")
	got, err := verifierWith("pencil", salt)
	want := "SCRAM-SHA-256$4096:W22ZaJ0SNY7soEsUEjb6gQ==$WG5d8oPm3OtcPnkdi4Uo7BkeZkBFzpcXkuLmtbsT4qY=:wfPLwcE6nTWhTAmQ7tl2KeoiWGPlZqQxSrmfPwDl2dU="
	if err != nil || got != want {
		t.Errorf("%s, %v", got, err)
	}
}

// Setup scripts and rotations normalized such passwords as pgx does, so psql could not log in.
func TestAmbiguousPasswordsGetNoVerifier(t *testing.T) {
	t.Parallel()
	for _, password := range []string{"\u00b5-secret\u00b2", "\ufb01 ligature", "cafe\u0301", "a\u1680b", "soft\u00adhyphen", "a\u1806b", "\u0645\u06cc\u200c\u0631"} {
		if got, err := Verifier(password); got != "" || !errors.Is(err, ErrAmbiguous) {
			t.Errorf("%+q: %v", password, err)
		}
	}
	for _, password := range []string{"two words", "tab\there", "caf\u00e9", "пароль"} {
		if _, err := Verifier(password); err != nil {
			t.Errorf("%+q: %v", password, err)
		}
	}
}
