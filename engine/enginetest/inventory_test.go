package enginetest

import (
	"context"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
)

// An engine that core knew nothing of was missing from reports and plans without a warning.
func TestAnEngineDeclaresItsCredentialsOrTheirAbsence(t *testing.T) {
	t.Parallel()
	route := engine.Handle(engine.Read, "key", "x", func(context.Context, *engine.Call, *conclavev1.Nothing) (*conclavev1.Nothing, error) { return nil, nil })
	leased := func(*engine.Call) (*engine.Entry, error) { return nil, nil }
	for name, c := range map[string]struct {
		route       engine.Route
		credentials *engine.Credentials
		want        string
	}{
		"neither":          {route, nil, "declares neither its credentials nor their absence"},
		"empty":            {route, new(engine.Credentials), "needs Leased"},
		"none":             {route, engine.NoCredentials("it only hashes"), ""},
		"none, but issues": {route.Issuing(), engine.NoCredentials("it only hashes"), "issues or reveals"},
		"no drill":         {route, &engine.Credentials{Leased: leased}, "Drill needs a step"},
		"declared drill":   {route, &engine.Credentials{Leased: leased, Drill: engine.Drill{None: "it needs a server"}}, ""},
	} {
		r := &recorder{TB: t}
		checkCredentials(r, &engine.Engine{Routes: []engine.Route{c.route}, Credentials: c.credentials})
		if got := strings.Join(r.failures, "; "); !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
