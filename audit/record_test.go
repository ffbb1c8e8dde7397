package audit

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func TestRecordAsText(t *testing.T) {
	t.Parallel()
	r := &Record{
		Time: time.Date(2026, 3, 4, 5, 6, 7, 89_012_345, time.FixedZone("", 3600)), Kind: Response, ID: "r1", Edge: "grpc", Remote: "[::1]:7",
		Namespace: "team", Verb: "write", Path: "secret/data/a", Identity: Identity{"client", "billing", "7f"}, Decision: "denied",
		Error: "denied", Duration: 1500 * time.Nanosecond, Revision: "1.2",
		Fields: []Field{{Name: "key", Hash: []byte{0xab, 0xcd}}, {Name: "agent", Value: "curl"}, {Name: "mount", Value: "kv"}},
	}
	want := `{"time":"2026-03-04T04:06:07.089012Z","kind":"response","id":"r1","edge":"grpc","remote":"[::1]:7","namespace":"team",` +
		`"verb":"write","path":"secret/data/a","identity_kind":"client","identity_name":"billing","identity_id":"7f","decision":"denied",` +
		`"error":"denied","duration_us":1,"revision":"1.2","fields":{"agent":"curl","mount":"kv"},"hashed":{"key":"hmac-sha256:abcd"}`
	if diff := cmp.Diff(want, string(appendRecord(nil, r))); diff != "" {
		t.Error(diff)
	}
	if got, want := string(appendRecord(nil, &Record{Kind: Event})), `{"time":"0001-01-01T00:00:00.000000Z","kind":"event"`; got != want {
		t.Errorf("an empty record is %s, want %s", got, want)
	}
}

// What a caller chooses must neither begin a line nor steer the terminal on which somebody reads
// the log.
func TestTextCannotActInTheLog(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"secret/data/ä/日本":                 `"secret/data/ä/日本"`,
		"a\n{\"kind\":\"event\"}":          `"a\u000a{\"kind\":\"event\"}"`,
		"\x1b[2J\x1b]0;x\a\x7f":            `"\u001b[2J\u001b]0;x\u0007\u007f"`,
		"C1 control \u009b31m":             `"C1 control \u009b31m"`,
		"turned \u202eround\u2066":         `"turned \u202eround\u2066"`,
		"line\u2028separator":              `"line\u2028separator"`,
		"tag \U000e0041":                   `"tag \udb40\udc41"`,
		`back\slash`:                       `"back\\slash"`,
		"not UTF-8 \xff\xc0":               `"not UTF-8 \ufffd\ufffd"`,
		"\x00":                             `"\u0000"`,
		"":                                 `""`,
		"the replacement character \ufffd": "\"the replacement character \ufffd\"",
	} {
		got := appendString(nil, text)
		if string(got) != want {
			t.Errorf("%q is written as %s, want %s", text, got, want)
		}
		var back string
		if err := json.Unmarshal(got, &back); err != nil || back != string([]rune(text)) {
			t.Errorf("%s is read as %q, %v", got, back, err)
		}
	}
}

func FuzzRecord(f *testing.F) {
	f.Add("id", "secret/data/a", "name", "value", []byte{1}, int64(1e18), int64(5000), uint8(1))
	f.Add("\x00\n", "\u202e", "", "hmac-sha256:00", []byte{}, int64(-1), int64(-1e9), uint8(9))
	f.Fuzz(func(t *testing.T, id, path, name, value string, hash []byte, when, duration int64, kind uint8) {
		valid := func(s string) string { return strings.ToValidUTF8(s, "?") }
		r := &Record{
			Time: time.UnixMicro(when % 1e17).UTC(), Kind: Kind(kind%4 + 1), ID: valid(id), Path: valid(path),
			Duration: time.Duration(duration).Truncate(time.Microsecond), Fields: []Field{{Name: valid(name), Value: valid(value)}, {Name: "hash", Hash: hash}},
		}
		if hash == nil {
			r.Fields = r.Fields[:1]
		}
		text := append(appendRecord(nil, r), '}')
		if bytes.ContainsFunc(text, func(c rune) bool { return c < ' ' || c >= 0x7f && c < 0xa0 }) {
			t.Fatalf("%q has control characters", text)
		}
		got, err := Parse(text)
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if diff := cmp.Diff(r, got); diff != "" {
			t.Fatalf("%s\n%s", text, diff)
		}
	})
}

func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"time":"2026-03-04T04:06:07.089012Z","kind":"event","fields":{"a":"b"},"hashed":{"c":"hmac-sha256:00"}}`))
	f.Add([]byte(`{"kind":"event","fields":{"a":{"b":1}}}`))
	f.Add([]byte(`{"kind":"event","fields":null,"hashed":["x"]}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		r, err := Parse(line)
		if err != nil {
			return
		}
		if _, err := Parse(append(appendRecord(nil, r), '}')); err != nil {
			t.Fatalf("%s was read, but not when written again: %v", line, err)
		}
	})
}
