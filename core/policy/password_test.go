package policy

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/conclave-secrets/conclave/crypto/password"
)

func TestPasswordPolicies(t *testing.T) {
	t.Parallel()
	want := &password.Rules{Length: 20, Charsets: []password.Charset{{Characters: "abc${%{", Least: 1}, {Characters: "012"}}}
	for _, text := range []string{
		"length = 20\nrule \"charset\" {\n  charset = \"abc${%{\"\n  min-chars = 1\n}\nrule \"charset\" { charset = \"012\" }",
		`{"length": 20, "rule": [{"charset": {"charset": "abc${%{", "min-chars": 1}}, {"charset": {"charset": "012"}}]}`,
		`{"length": 20, "rule": {"charset": [{"charset": "abc${%{", "min-chars": 1}, {"charset": "012"}]}}`,
	} {
		got, err := ParsePassword(text)
		if err != nil || !cmp.Equal(got, want) {
			t.Errorf("%s\n%v %s", text, err, cmp.Diff(want, got))
		}
	}
	for _, text := range []string{
		"length = 20 length = 30", "length = many", "size = 20", `rule "words" {}`, `rule "charset" { charset = 1 }`, `rule "charset" { most = 1 }`, `{`,
	} {
		if _, err := ParsePassword(text); err == nil {
			t.Errorf("%s is allowed", text)
		}
	}
}

func FuzzParsePassword(f *testing.F) {
	f.Add("length = 20\nrule \"charset\" {\n  charset = \"abc\"\n  min-chars = 1\n}")
	f.Add(`{"length": 20, "rule": [{"charset": {"charset": "abc", "min-chars": 1}}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		if r, err := ParsePassword(text); err == nil && r.Length < 1000 && len(r.Charsets) < 10 && r.Check() == nil {
			if _, err := r.Generate(); err != nil {
				t.Error(err)
			}
		}
	})
}
