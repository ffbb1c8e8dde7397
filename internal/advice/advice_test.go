package advice

import "testing"

func TestCommandsAreQuotedAndScoped(t *testing.T) {
	for got, want := range map[string]string{
		For("web/api", "prod", "pr-1").Command("env set %s", "it's $A"): `conclave env set 'it'\''s $A' --service web/api --env prod --preview pr-1`,
		ForApp("web/api/dev").Command("app credential --id %s", "100%"): "conclave app credential web/api --id 100% --env dev",

		WithFlag("run 'conclave env set 'a b' --env x', or `conclave run -- true`", "context", "o p"):             "run 'conclave env set 'a b' --env x --context 'o p'', or `conclave run --context 'o p' -- true`",
		WithFlag("Next: conclave status\n  conclave login --context x\nsee 'conclave kv --help'", "context", "a"): "Next: conclave status --context a\n  conclave login --context x\nsee 'conclave kv --help'",
		WithFlag("conclave: the conclave user", "context", "a"):                                                   "conclave: the conclave user",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
