package engine_test

import (
	"testing"

	"github.com/conclave-secrets/conclave/engine"
)

func TestKindPatterns(t *testing.T) {
	t.Parallel()
	const p = engine.Private
	kinds := engine.Declare(engine.RestoreNever, "config", "role/*", p+"*/#", p+"*/pending", "*")
	for path, want := range map[string]string{
		"config": "config", "configs": "*", "role/a/b": "role/*", "a/1": "*",
		p + "a/b/12": p + "*/#", p + "a/pending": p + "*/pending", p + "a/v1": "", p + "a/": "", p + "config": "",
	} {
		got := ""
		if k := kinds.Of(path); k != nil {
			got = k.Pattern
		}
		if got != want {
			t.Errorf("%q has the kind %q, want %q", path, got, want)
		}
	}
}
