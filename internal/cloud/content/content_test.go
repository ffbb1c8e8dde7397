package content

import (
	"bytes"
	"testing"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/object"
)

var stored = map[string]string{
	"":                         `{"value":""}`,
	"a<b>\r\n\x00":             `{"value":"a<b>\r\n\u0000"}`,
	"[1]":                      `{"value":"[1]"}`,
	"{}":                       `{}`,
	" {\"b\": 1.0,\"a\": 2}\n": " {\"b\": 1.0,\"a\": 2}\n",
	`{"a":1,"a":2}`:            `{"value":"{\"a\":1,\"a\":2}"}`,
	`{"value":"x"}`:            `{"value":"{\"value\":\"x\"}"}`,
	`{"value":1}`:              `{"value":1}`,
	`{"value":"x","more":"y"}`: `{"value":"x","more":"y"}`,
	"\ufeff{}":                 "{\"value\":\"\ufeff{}\"}",
}

func TestStringsBecomeObjects(t *testing.T) {
	for text, want := range stored {
		if got := (Value{Data: []byte(text)}).KV().GetObject(); string(got) != want {
			t.Errorf("%q is stored as %q, want %q", text, got, want)
		}
	}
}

func FuzzRoundTrip(f *testing.F) {
	for text := range stored {
		f.Add([]byte(text), false)
		f.Add([]byte(text), true)
	}
	f.Add([]byte{0xff}, false)
	f.Fuzz(func(t *testing.T, data []byte, binary bool) {
		kv := Value{data, binary}.KV()
		if doc := kv.GetObject(); doc != nil && object.Check(doc) != nil {
			t.Fatalf("KV rejects %q", doc)
		}
		if got := Of(kv); !bytes.Equal(got.Data, data) || got.Binary != (binary || !utf8.Valid(data)) {
			t.Fatalf("%q came back as %+v", data, got)
		}
	})
}
