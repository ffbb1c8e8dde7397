package engine

import (
	"bytes"
	"encoding/json"
	"maps"
	"testing"
)

// Object cuts valid JSON into its fields by itself. It has to find those that encoding/json does,
// also where a name has half of a surrogate pair.
func FuzzObjectAsTheLibrary(f *testing.F) {
	for _, seed := range []string{
		`{}`, ` { "a" : 1 , "b":[1,{"c":"}]\"\\"}] ,"d":null}`, `{"\u0061\n":-1.5e3,"\ud83d\ude00":true}`,
		`{"\ud800":1}`, `{"\udc00\ud800\u0041x":{}}`, `{"a":1,"a":1}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		got, err := Object(text)
		if err != nil || len(bytes.TrimSpace(text)) == 0 {
			return
		}
		var want map[string]json.RawMessage
		if err := json.Unmarshal(bytes.TrimSpace(text), &want); err != nil {
			t.Fatalf("%q is taken: %v", text, err)
		}
		if !maps.EqualFunc(got, want, func(a, b json.RawMessage) bool { return bytes.Equal(a, b) }) {
			t.Errorf("%q has the fields %q, not %q", text, want, got)
		}
	})
}
