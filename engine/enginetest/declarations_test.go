package enginetest

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

func TestRunChecksTheRouteContract(t *testing.T) {
	t.Parallel()
	type message = *conclavev1.RawResponse
	route := func(pattern string, handle func(*engine.Call, *conclavev1.RawRequest) []byte) engine.Route {
		return engine.Handle(engine.Write, pattern, "x", func(_ context.Context, c *engine.Call, in *conclavev1.RawRequest) (message, error) {
			return &conclavev1.RawResponse{Body: handle(c, in)}, nil
		})
	}
	raw := func(pattern string, raw engine.Raw, out message) engine.Route {
		return engine.HandleRaw(engine.Read, pattern, "x", raw, func(context.Context, *engine.Call, *conclavev1.RawRequest) (message, error) { return out, nil })
	}
	cached := func(modify bool) func(*engine.Call, *conclavev1.RawRequest) []byte {
		return func(c *engine.Call, _ *conclavev1.RawRequest) []byte {
			n, ok, _ := engine.Parsed(c, "x", func(r *engine.Record) (*int, error) { return new(len(r.Value)), nil })
			if !ok {
				c.Tx.Put("x", new(engine.Record))
			} else if modify {
				*n++
			}
			return nil
		}
	}
	nothing := func(*engine.Call, *conclavev1.RawRequest) []byte { return nil }
	system := route("a", func(*engine.Call, *conclavev1.RawRequest) []byte { return []byte(rand.Text()) })
	declared := system
	declared.Nondeterministic = true
	link := &conclavev1.RawResponse{Headers: []*conclavev1.RawHeader{{Name: "Link", Value: "<a>"}}}
	for name, c := range map[string]struct {
		routes []engine.Route
		want   string
	}{
		"parameters":             {[]engine.Route{route("a/{x}/b/{y}", func(c *engine.Call, _ *conclavev1.RawRequest) []byte { return []byte(c.Param("y")) })}, ""},
		"unnamed parameters":     {[]engine.Route{route("a/+/b/+", nothing)}, "distinct lowercase name"},
		"overlapping parameters": {[]engine.Route{route("a/{x}/b", nothing), route("a/c/{y}", nothing)}, "fit both"},
		"read-only read":         {[]engine.Route{raw("a", engine.Raw{}, new(conclavev1.RawResponse)).AsReadOnly()}, "cannot be read-only"},
		"read-only login":        {[]engine.Route{route("a", func(c *engine.Call, _ *conclavev1.RawRequest) []byte { c.Login = new(engine.Login); return nil }).AsReadOnly()}, "logs a caller in"},
		"replayed randomness":    {[]engine.Route{route("a", func(c *engine.Call, _ *conclavev1.RawRequest) []byte { return c.RandomBytes(8) })}, ""},
		"system randomness":      {[]engine.Route{system}, "the same twice"},
		"declared randomness":    {[]engine.Route{declared}, ""},
		"cached value":           {[]engine.Route{route("a", cached(false))}, ""},
		"modified cached value":  {[]engine.Route{route("a", cached(true))}, "engine.Parsed"},
		"secret fact":            {[]engine.Route{route("a", func(c *engine.Call, in *conclavev1.RawRequest) []byte { c.Audit("body", string(in.Body)); return nil })}, "secret into the audit fact"},
		"fact of core":           {[]engine.Route{route("a", func(c *engine.Call, _ *conclavev1.RawRequest) []byte { c.Audit("reason", "x"); return nil })}, "belongs to core"},
		"declared header":        {[]engine.Route{raw("a/*", engine.Raw{ResponseHeaders: []string{"Link"}, Tail: true}, link)}, ""},
		"undeclared header":      {[]engine.Route{raw("a", engine.Raw{}, link)}, "blames the server"},
		"public read":            {[]engine.Route{raw("a", engine.Raw{}, new(conclavev1.RawResponse)).AsPublic()}, ""},
		"public change":          {[]engine.Route{route("a", cached(false)).AsPublic()}, "is public and changes"},
		"public credential":      {[]engine.Route{route("a", nothing).AsPublic().Issuing()}, "cannot be public"},
		"second identity":        {[]engine.Route{route("a", func(c *engine.Call, _ *conclavev1.RawRequest) []byte { c.Identify("k", "n", "i"); return nil })}, "identifies its caller"},
		"early deletion": {[]engine.Route{route("a", func(c *engine.Call, _ *conclavev1.RawRequest) []byte {
			c.Tx.Put("x", &engine.Record{Index: engine.Index{Expires: c.Now.Unix() + 1}.DeletedAt(c.Now)})
			return nil
		})}, "deleted before it expires"},
		"tail without a star": {[]engine.Route{raw("a", engine.Raw{Tail: true}, new(conclavev1.RawResponse))}, "final star"},
	} {
		r, e := &recorder{TB: t}, engine.Engine{Type: "x", Summary: "x", Records: engine.Declare(engine.RestoreWithMount, "x"), Routes: engine.Settings(impact.Neutral, c.routes)}
		checkRoutes(r, &e)
		newSuite(e).random(r, 100)
		if got := strings.Join(r.failures, "\n"); (c.want == "") != (got == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want a failure about %q", name, got, c.want)
		}
	}
}
