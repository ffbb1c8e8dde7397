package object

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/internal/fault"
)

func nested(depth int) string {
	return strings.Repeat(`{"a":`, depth-1) + "{}" + strings.Repeat("}", depth-1)
}

func many(fields int) string {
	var b strings.Builder
	for i := range fields {
		fmt.Fprintf(&b, `,"%d":0`, i)
	}
	return "{" + b.String()[1:] + "}"
}

func TestCheck(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, doc string
		// want is a part of the message; empty accepts the document.
		want string
	}{
		{"empty object", `{}`, ""},
		{"space around", " \r\n\t{ } \n", ""},
		{"every type", `{"a":[1,-0.5e+10,true,false,null,"x",{"b":[]}], "c" : "é😀"}`, ""},
		{"long number", `{"a":` + strings.Repeat("9", 1000) + `}`, ""},
		{"escapes", `{"a":"\"\\\/\b\f\n\r\t\u00e9\uD83d\ude00"}`, ""},
		{"same name in different objects", `{"a":{"a":1},"b":[{"a":1},{"a":1}]}`, ""},
		{"greatest depth", nested(MaxDepth), ""},
		{"most fields", many(MaxFields), ""},
		{"empty", ``, "expected a JSON object"},
		{"array", `[1]`, "expected a JSON object"},
		{"null", `null`, "expected a JSON object"},
		{"not terminated", `{`, "name of a field"},
		{"no end of string", `{"a":"b`, "not terminated"},
		{"no value", `{"a"}`, "colon"},
		{"bare name", `{a:1}`, "double quotes"},
		{"comma at the end", `{"a":1,}`, "trailing comma"},
		{"comma at the end of an array", `{"a":[1,]}`, "trailing comma"},
		{"no comma", `{"a":1 "b":2}`, "comma or the end of the object"},
		{"no comma in array", `{"a":[1 2]}`, "comma or the end of the array"},
		{"something behind", `{} {}`, "after the object"},
		{"leading zero", `{"a":01}`, "comma"},
		{"plus", `{"a":+1}`, "expected a value"},
		{"minus alone", `{"a":-}`, "digit"},
		{"no fraction", `{"a":1.}`, "decimal point"},
		{"no exponent", `{"a":1e}`, "exponent"},
		{"infinity", `{"a":Infinity}`, "expected a value"},
		{"comment", `{/**/}`, "name of a field"},
		{"raw newline", "{\"a\":\"\n\"}", "control character"},
		{"NUL", "{\"a\":\"\x00\"}", "control character"},
		{"unknown escape", `{"a":"\x"}`, "escape"},
		{"short escape", `{"a":"\u12"}`, "escape"},
		{"half a surrogate pair", `{"a":"\ud800"}`, "escape"},
		{"wrong surrogate pair", `{"a":"\ud800\u0041"}`, "escape"},
		{"low surrogate first", `{"a":"\udc00\ud800"}`, "escape"},
		{"invalid UTF-8", "{\"a\":\"\xff\"}", "UTF-8"},
		{"overlong UTF-8", "{\"a\":\"\xc0\x80\"}", "UTF-8"},
		{"same name twice", `{"a":1,"b":2,"a":3}`, "same name"},
		{"same name, escaped", `{"a":1,"\u0061":3}`, "same name"},
		{"same name among many", many(100)[:len(many(100))-1] + `,"50":1}`, "same name"},
		{"same name deep inside", `{"x":[{"y":{"a":1,"a":1}}]}`, "same name"},
		{"too deep", nested(MaxDepth + 1), "too deeply"},
		{"arrays too deep", `{"a":` + strings.Repeat("[", 100_000), "too deeply"},
		{"too many fields", many(MaxFields + 1), "too many fields"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			err := Check([]byte(tt.doc))
			if tt.want == "" {
				if err != nil {
					t.Fatalf("not accepted: %v", err)
				}
				return
			}
			if !fault.Is(err, fault.Invalid) || !strings.Contains(err.Error(), tt.want) {
				t.Fatalf("got %v, want an invalid fault about %q", err, tt.want)
			}
		})
	}
}

func TestCheckIsCheap(t *testing.T) {
	doc := []byte(`{"username":"app","password":"correct horse","port":5432,"tags":["a","b"],"tls":{"verify":true}}`)
	if n := testing.AllocsPerRun(100, func() { _ = Check(doc) }); n > 1 {
		t.Errorf("checking a small object allocates %v times", n)
	}
}

func TestFields(t *testing.T) {
	t.Parallel()
	doc := ` { "a" : 1.50 , "b\u0020c":"x\ny", "d": [ "]" , {"}":"\"}"} ] ,"e":{ } ,"f":null}`
	if err := Check([]byte(doc)); err != nil {
		t.Fatal(err)
	}
	var got []string
	for f := range Fields([]byte(doc)) {
		text, _ := Text(f.Value)
		got = append(got, f.Name(), string(f.Value), string(text))
	}
	want := []string{"a", "1.50", "", "b c", `"x\ny"`, "x\ny", "d", `[ "]" , {"}":"\"}"} ]`, "", "e", "{ }", "", "f", "null", ""}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// The first cases are those of RFC 7396, appendix A, whose documents are objects.
func TestMerge(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ target, patch, want string }{
		{`{"a":"b"}`, `{"a":"c"}`, `{"a":"c"}`},
		{`{"a":"b"}`, `{"b":"c"}`, `{"a":"b","b":"c"}`},
		{`{"a":"b"}`, `{"a":null}`, `{}`},
		{`{"a":"b","b":"c"}`, `{"a":null}`, `{"b":"c"}`},
		{`{"a":["b"]}`, `{"a":"c"}`, `{"a":"c"}`},
		{`{"a":"c"}`, `{"a":["b"]}`, `{"a":["b"]}`},
		{`{"a":{"b":"c"}}`, `{"a":{"b":"d","c":null}}`, `{"a":{"b":"d"}}`},
		{`{"a":[{"b":"c"}]}`, `{"a":[1]}`, `{"a":[1]}`},
		{`{"e":null}`, `{"a":1}`, `{"e":null,"a":1}`},
		{`{}`, `{"a":{"bb":{"ccc":null}}}`, `{"a":{"bb":{}}}`},
		{`{"n":1.10000000000000000001,"m":1e400}`, `{"o":12345678901234567890}`, `{"n":1.10000000000000000001,"m":1e400,"o":12345678901234567890}`},
		{`{"b":1,"a":[null, 2],"c":3}`, ` { "a" : [ null ] } `, `{"b":1,"a":[ null ],"c":3}`},
		{`{"a b":1}`, `{"a\u0020b":2}`, `{"a b":2}`},
		{`{"a":{"x":1},"b":2}`, `{}`, `{"a":{"x":1},"b":2}`},
	} {
		if got := string(Merge([]byte(tt.target), []byte(tt.patch))); got != tt.want {
			t.Errorf("%s with %s: got %s, want %s", tt.target, tt.patch, got, tt.want)
		}
	}
}

func seeds(f *testing.F) []string {
	f.Helper()
	return []string{
		`{}`, `{"a":1,"b":{"c":[1,2,{"d":null}]}}`, `{"a":"\u0061\n","":-1.5E+3}`, `{"a":1,"a":2}`, `{"a":null,"b":{"c":null,"d":1}}`,
		`{"\ud83d\ude00":true}`, `[]`, `{"a":[[[[]]]]} `, "{\"\xff\":1}", `{"a":{"b":1,"\u0062":2}}`,
	}
}

func FuzzCheck(f *testing.F) {
	for _, s := range seeds(f) {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, doc []byte) {
		err := Check(doc)
		valid := json.Valid(doc) && utf8.Valid(doc) && bytes.HasPrefix(bytes.TrimLeft(doc, " \r\n\t"), []byte("{"))
		if err == nil {
			if !valid {
				t.Fatal("accepted what is no JSON object")
			}
			for range Fields(doc) { //nolint:revive // it must end without a panic
			}
			return
		}
		for _, stricter := range []string{"same name", "escape", "too deeply", "too many"} {
			if strings.Contains(err.Error(), stricter) {
				return
			}
		}
		if valid {
			t.Fatalf("refused a valid object: %v", err)
		}
	})
}

func FuzzMerge(f *testing.F) {
	for _, s := range seeds(f) {
		for _, p := range seeds(f) {
			f.Add([]byte(s), []byte(p))
		}
	}
	f.Fuzz(func(t *testing.T, target, patch []byte) {
		if Check(target) != nil || Check(patch) != nil {
			return
		}
		merged := Merge(target, patch)
		if err := Check(merged); err != nil && !strings.Contains(err.Error(), "too many") {
			t.Fatalf("the result is not valid: %v", err)
		}
		want := reference(decode(t, target), decode(t, patch))
		if diff := cmp.Diff(want, decode(t, merged)); diff != "" {
			t.Fatal(diff)
		}
	})
}

// reference is MergePatch of RFC 7396, section 2.
func reference(target, patch any) any {
	fields, ok := patch.(map[string]any)
	if !ok {
		return patch
	}
	result, ok := target.(map[string]any)
	if !ok {
		result = map[string]any{}
	}
	for name, value := range fields {
		if value == nil {
			delete(result, name)
		} else {
			result[name] = reference(result[name], value)
		}
	}
	return result
}

func decode(t *testing.T, doc []byte) any {
	t.Helper()
	d := json.NewDecoder(bytes.NewReader(doc))
	d.UseNumber()
	var v any
	if err := d.Decode(&v); err != nil {
		t.Fatal(err)
	}
	if _, err := d.Token(); err != io.EOF {
		t.Fatal("more than one value")
	}
	return v
}

func BenchmarkCheck(b *testing.B) {
	doc := []byte(`{"username":"app","password":"` + strings.Repeat("x", 200) + `"}`)
	b.SetBytes(int64(len(doc)))
	b.ReportAllocs()
	for b.Loop() {
		if err := Check(doc); err != nil {
			b.Fatal(err)
		}
	}
}
