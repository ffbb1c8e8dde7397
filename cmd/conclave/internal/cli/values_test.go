package cli

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/cobra"
)

func TestReadFields(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := func(name, content string) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	c := new(cobra.Command)
	c.SetIn(bytes.NewBufferString("from stdin\r\n"))
	got, err := ReadFields(c, []string{
		"plain=a=b", "empty=", `at=\@home`, `dash=\-`, "stdin=-",
		"line=@" + file("line", "hunter2\n"), "lines=@" + file("lines", "a\nb\n"), "@" + file("json", `{"port": 5432, "big": 12345678901234567890}`),
		"angle=<",
	})
	if err != nil {
		t.Fatal(err)
	}
	want := map[string]any{
		"plain": "a=b", "empty": "", "at": "@home", "dash": "-", "stdin": "from stdin", "line": "hunter2", "lines": "a\nb\n",
		"port": json.RawMessage("5432"), "big": json.RawMessage("12345678901234567890"),
		"angle": "<",
	}
	if diff := cmp.Diff(want, got.Values); diff != "" {
		t.Error(diff)
	}
	text, err := json.Marshal(got)
	inOrder := `{"plain":"a=b","empty":"","at":"@home","dash":"-","stdin":"from stdin","line":"hunter2","lines":"a\nb\n","port":5432,"big":12345678901234567890,"angle":"\u003c"}`
	if err != nil || string(text) != inOrder {
		t.Errorf("the fields have become %s, %v", text, err)
	}
	for _, arg := range []string{
		"key=@" + file("binary", "\xff\x00"), "key=caf\xe9", "caf\xe9=x",
		"@" + file("twice", `{"a": 1, "b": {"c": 1, "c": 2}}`), "@" + file("latin", "{\"a\": \"caf\xe9\"}"),
	} {
		if got, err := ReadFields(c, []string{arg}); err == nil {
			t.Errorf("%q has become %v", arg, got.Values)
		}
	}
}

func TestTimes(t *testing.T) {
	t.Parallel()
	var a Duration
	for text, want := range map[string]time.Duration{"90d": 90 * 24 * time.Hour, "12h": 12 * time.Hour, "0s": 0} {
		if err := a.Set(text); err != nil || time.Duration(a) != want {
			t.Errorf("%s: %v %v", text, time.Duration(a), err)
		}
	}
	for _, text := range []string{"", "d", "-1d", "5", "99999999999d", "soon"} {
		if a.Set(text) == nil {
			t.Errorf("%q was taken", text)
		}
	}
	var i Time
	if err := i.Set("2027-01-31"); err != nil || FormatTime(time.Time(i)) != "2027-01-31 00:00:00 UTC" {
		t.Errorf("got %v %v", FormatTime(time.Time(i)), err)
	}
}

// Other programs read YAML 1.1, in which no is false and 12:30:45 a number. And JSON is not read by
// a parser of YAML, which refuses some of it.
func TestFormats(t *testing.T) {
	t.Parallel()
	data := struct {
		Name  string   `json:"name"`
		Text  string   `json:"text"`
		Yes   string   `json:"yes"`
		List  []string `json:"list"`
		Count int      `json:"count"`
	}{"a", "x\ny", "true", []string{}, 3}
	var b bytes.Buffer
	if err := EncodeYAML(&b, data); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff("name: a\ntext: |-\n  x\n  y\n\"yes\": \"true\"\nlist: []\ncount: 3\n", b.String()); diff != "" {
		t.Error(diff)
	}
	b.Reset()
	texts := []string{
		"127.0.0.1:8210", "1h30m", "a: b", "no", "On", "12:30:45", "0777", "1_000", "2026-12-23", "=", ".5", "null", "1e3", "\n x\n", "a\r\n", "\x7f",
	}
	if err := EncodeYAML(&b, texts); err != nil {
		t.Fatal(err)
	}
	want := `- 127.0.0.1:8210
- 1h30m
- 'a: b'
- "no"
- "On"
- "12:30:45"
- "0777"
- "1_000"
- "2026-12-23"
- "="
- ".5"
- "null"
- "1e3"
- "\n x\n"
- "a\r\n"
- "\x7F"
`
	if diff := cmp.Diff(want, b.String()); diff != "" {
		t.Error(diff)
	}
	table := NewTable("NAME", "OWNER", "NOTE")
	table.Add("a", "", "red \x1b[31m \"alert\"")
	if diff := cmp.Diff("NAME  NOTE\na     red \\x1b[31m \"alert\"\n", table.String()); diff != "" {
		t.Error(diff)
	}
}

// Tokens and policies shared the notice of stored values, which recommends `kv put --bytes`.
func TestParsedTextIsConvertedSilently(t *testing.T) {
	t.Parallel()
	var notices strings.Builder
	c := new(cobra.Command)
	c.SetIn(strings.NewReader("\xff\xfea\x00"))
	c.SetErr(&notices)
	if text, err := ReadAll(c, "-"); err != nil || string(text) != "a" || notices.Len() > 0 {
		t.Fatalf("%q, %v, %q", text, err, &notices)
	}
}
