package secret

import (
	"bytes"
	"encoding/gob"
	"encoding/json"
	"encoding/xml"
	"fmt"
	"log/slog"
	"strings"
	"testing"
)

const canary = "canary"

type holder struct {
	S     *Bytes
	V     Bytes
	Inner struct{ M map[string]*Bytes }
}

func hold() holder {
	h := holder{S: Copy([]byte(canary)), V: *Copy([]byte(canary))}
	h.Inner.M = map[string]*Bytes{"k": h.S}
	return h
}

// seen reports whether the text shows the secret, as text, hexadecimal, or a list of numbers.
func seen(text string) bool {
	for _, form := range []string{"%s", "%x", "%X", "% x", "%d", "%#v", "%q"} {
		shown := strings.Trim(fmt.Sprintf(form, []byte(canary)), `[]"`)
		if strings.Contains(text, shown) {
			return true
		}
	}
	return false
}

// Formatters with pointer receivers are not found by fmt and slog on a copy.
func TestNoVerbShowsASecret(t *testing.T) {
	t.Parallel()
	h := hold()
	for _, verb := range strings.Fields("%v %+v %#v %s %q %x %X %d %o %b %c %U %T") {
		for _, value := range []any{h.S, *h.S, h, &h, []*Bytes{h.S}, []Bytes{h.V}, fmt.Errorf("bad: %v", h.S)} {
			if text := fmt.Sprintf(verb, value); seen(text) {
				t.Errorf("%s of %T shows %s", verb, value, text)
			}
		}
	}
	if h.S.String() != hidden {
		t.Errorf("String() = %q", h.S.String())
	}
}

func TestNoLogShowsASecret(t *testing.T) {
	t.Parallel()
	var out bytes.Buffer
	h := hold()
	for _, handler := range []slog.Handler{slog.NewTextHandler(&out, nil), slog.NewJSONHandler(&out, nil)} {
		slog.New(handler).Info("message", "pointer", h.S, "value", *h.S, "struct", h, "list", []*Bytes{h.S})
	}
	if seen(out.String()) || !strings.Contains(out.String(), hidden) {
		t.Errorf("logged %s", out.String())
	}
}

func TestNoEncoderTakesASecret(t *testing.T) {
	t.Parallel()
	h := hold()
	for name, encode := range map[string]func(any) ([]byte, error){
		"json": json.Marshal,
		"xml":  xml.Marshal,
		"gob": func(v any) ([]byte, error) {
			var b bytes.Buffer
			err := gob.NewEncoder(&b).Encode(v)
			return b.Bytes(), err
		},
	} {
		for _, value := range []any{h.S, *h.S, struct{ S *Bytes }{h.S}} {
			if out, err := encode(value); err == nil || seen(string(out)) {
				t.Errorf("%s of %T: %s, %v", name, value, out, err)
			}
		}
	}
}

func TestOwnAndCopy(t *testing.T) {
	t.Parallel()
	b := []byte(canary)
	owned, copied := Own(b), Copy(b)
	if !owned.Equal(copied) || owned.Len() != len(canary) {
		t.Error("a copy differs")
	}
	owned.Wipe()
	if !bytes.Equal(b, make([]byte, len(b))) {
		t.Errorf("%q is left after Wipe", b)
	}
	if owned.Len() != 0 || string(copied.Expose()) != canary {
		t.Error("Wipe reached the copy, or left the secret its length")
	}
	owned.Wipe()
}

func TestEmptySecrets(t *testing.T) {
	t.Parallel()
	var none *Bytes
	none.Wipe()
	if none.Len() != 0 || none.Expose() != nil || !none.Equal(&Bytes{}) || none.Equal(Copy([]byte("x"))) {
		t.Error("a nil secret is not an empty one")
	}
	if text := fmt.Sprint(none); text != "<nil>" {
		t.Errorf("prints %q", text)
	}
}

func TestDo(t *testing.T) {
	t.Parallel()
	out := make([]byte, len(canary))
	Do(func() { copy(out, canary) })
	if string(out) != canary {
		t.Errorf("got %q", out)
	}
}
