package engine_test

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

func TestUserName(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{
		"alice": "alice", "Alice": "alice", "ALICE@Example.com": "alice@example.com", "ａｌｉｃｅ": "alice", "A.B-c_d+e": "a.b-c_d+e",
		"JOSE\u0301": "jos\u00e9", "jos\u00e9": "jos\u00e9", "svc$": "svc$",
		"": "", " alice": "", "alice ": "", "al ice": "", "alice\u00a0": "", "alice\t": "", "alice\x00": "", "al\u200bice": "", "alice.": "", ".alice": "",
		"alice\uff0e": "", "\xff": "", strings.Repeat("a", 256): "",
	} {
		got, err := engine.UserName(given)
		if got != want || (err == nil) != (want != "") {
			t.Errorf("%q: got %q, %v; want %q", given, got, err, want)
		}
		if again, err := engine.UserName(got); got != "" && (again != got || err != nil) {
			t.Errorf("%q is not its own form: %q, %v", got, again, err)
		}
	}
}

func TestNameKey(t *testing.T) {
	t.Parallel()
	for given, want := range map[string]string{
		"Ann@Example.com": "ann@example.com", "ＡＮＮ@example.com": "ann@example.com", " Ann  Lee ": "ann lee", "JOSE\u0301": "jos\u00e9", "a/B:c~!": "a/b:c~!",
		"groß": "groß", "GROSS": "gross", "ı": "ı", "A\x00": "A\x00", "A\x7f": "A\x7f", "\xffA": "\xffA", "": "",
	} {
		if got := engine.NameKey(given); got != want || engine.NameKey(got) != got {
			t.Errorf("%q is compared as %q, not %q", given, got, want)
		}
	}
}

func TestIsAddress(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]bool{
		"ann@example.com": true, "Ann.Lee+x@EXAMPLE": true, "": false, "ann": false, "@example.com": false, "ann@": false, "a@b@c": false,
		"repo/ci.yml@refs/heads/main": false, "spiffe://a@b": false, "ann lee@example.com": false,
	} {
		if engine.IsAddress(name) != want {
			t.Errorf("%q: %t", name, !want)
		}
	}
}
