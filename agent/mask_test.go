package agent

import (
	"cmp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/dsntest"
)

func TestAPasswordIsMaskedAsItsURLSpellsIt(t *testing.T) {
	t.Parallel()
	const written, decoded = "example%2f!one", "example/!one"
	var m masking
	var out strings.Builder
	m.add("DATABASE_URL", "postgres://shop:"+written+"@db/shop", false)
	w, finish, err := m.texts.Pipe(&out)
	if err != nil {
		t.Fatal(err)
	}
	_, err = w.WriteString(written + " " + decoded)
	if err = cmp.Or(err, finish()); err != nil || out.String() != "*** ***" {
		t.Errorf("got %q, %v", out.String(), err)
	}
}

func TestMaskingHidesTheDriversPassword(t *testing.T) {
	t.Parallel()
	for _, c := range dsntest.Cases(t, dsntest.Punctuation) {
		var m masking
		var out strings.Builder
		m.add("DATABASE", c.Text, false)
		w, finish, err := m.texts.Pipe(&out)
		if err != nil {
			t.Fatal(err)
		}
		_, err = w.WriteString(c.Text + " " + c.Spelled + " " + c.Password)
		if err = cmp.Or(err, finish()); err != nil || out.String() != "*** *** ***" {
			t.Errorf("%s: got %q, %v", c.Text, out.String(), err)
		}
	}
}
