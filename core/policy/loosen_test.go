package policy

import (
	"strings"
	"testing"
	"time"
)

func TestLoosenings(t *testing.T) {
	t.Parallel()
	const (
		read    = `path "a/*" { capabilities = ["read"] }` + "\n"
		write   = `path "a/*" { capabilities = ["read", "update"] }` + "\n"
		deny    = `path "a/x" { capabilities = ["deny"] }` + "\n"
		narrow  = `path "a/x" { capabilities = ["list"] }` + "\n"
		limited = "path \"a/*\" {\n capabilities = [\"read\", \"update\"]\n denied_parameters = { \"ttl\" = [] }\n}\n"
		own     = `path "u/{{identity.entity.name}}/*" { capabilities = ["read"] }` + "\n"
	)
	version := func(text string) *Policy {
		if text == "" {
			return new(Policy)
		}
		p, err := Parse("p", []byte(text))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	for _, c := range []struct{ before, after, want string }{
		{"", read, "grants read on a/*"},
		{read, write, "grants update on a/*"},
		{read, read + own, "grants read on u/{{identity.entity.name}}/*"},
		{read + deny, read, "removes or changes a denial or limit on a/x"},
		{deny, "", "removes or changes a denial or limit on a/x"},
		{limited, write, "removes or changes a denial or limit on a/*"},
		{read + narrow, read, "lets a broader rule apply to a/x"},
		{limited + deny + own, "# reordered\n" + own + deny + limited, ""},
		{write, read, ""},
		{write, limited, ""},
		{read, read + deny, ""},
		{read + own, own, ""},
		{read, "", ""},
	} {
		if got := strings.Join(Loosenings(version(c.before), version(c.after), time.Now()), "; "); got != c.want {
			t.Errorf("from\n%sto\n%sgot %q, want %q", c.before, c.after, got, c.want)
		}
	}
}
