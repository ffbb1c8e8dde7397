package engine_test

import (
	"context"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

func TestPatterns(t *testing.T) {
	t.Parallel()
	const none = "no match"
	for _, c := range []struct{ pattern, path, want string }{
		{"config", "config", ""},
		{"config", "config/a", none},
		{"data/*", "data", "path="},
		{"data/*", "data/a/b", "path=a/b"},
		{"data/*", "database", none},
		{"*", "a/b", "path=a/b"},
		{"role/+/secret-id", "role/a/secret-id", "name=a"},
		{"role/+/secret-id", "role/a/b/secret-id", none},
		{"role/+/secret-id", "role/secret-id", none},
		{"issuer/{issuer}/sign/{role}", "issuer/default/sign/web", "issuer=default role=web"},
		{"issuer/{issuer}/sign/{role}", "issuer/sign/sign/sign", "issuer=sign role=sign"},
		{"issuer/{issuer}/sign/{role}", "issuer/+/sign/*", "issuer=+ role=*"},
		{"issuer/{issuer}/sign/{role}", "issuer/default/issue/web", none},
		{"issuer/{issuer}/sign/{role}", "issuer/default/sign", none},
		{"issuer/{issuer}/sign/{role}", "issuer/default/sign/web/more", none},
		{"export/{type}/{name}/{version}", "export/hmac-key/k/2", "type=hmac-key name=k version=2"},
		{"export/{type}/{name}/{version}", "export/hmac-key//2", none},
		{"issuer/{issuer}/roles/{role}/acme/order/{order}/finalize", "issuer/i/roles/r/acme/order/o/finalize", "issuer=i role=r order=o"},
		{"issuer/{issuer}/files/{file...}", "issuer/i/files/a/b", "issuer=i file=a/b"},
		{"issuer/{issuer}/files/{file...}", "issuer/i/files", "issuer=i file="},
		{"issuer/{issuer}/files/{file...}", "issuer/i", none},
	} {
		r := engine.Handle(engine.Read, c.pattern, "x", func(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Nothing, error) { return nil, nil })
		got := none
		if rest, ok := r.Match(c.path); ok {
			var params []string
			for _, name := range r.Params {
				params = append(params, name+"="+(&engine.Call{Route: &r, Path: rest}).Param(name))
			}
			if got = strings.Join(params, " "); r.Path(rest) != c.path {
				t.Errorf("%s: Path(%q) = %q, want %q", c.pattern, rest, r.Path(rest), c.path)
			}
		}
		if got != c.want {
			t.Errorf("%s at %s: got %q, want %q", c.pattern, c.path, got, c.want)
		}
		if want := strings.NewReplacer("...", "", "+", "{name}", "*", "{path}").Replace(c.pattern); r.Template() != want {
			t.Errorf("the template of %s is %s", c.pattern, r.Template())
		}
	}
}
