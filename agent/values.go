package agent

import (
	"context"

	"github.com/conclave-secrets/conclave/agent/internal/render"
	"github.com/conclave-secrets/conclave/client"
)

// Value is what a path holds, or why that is not known.
type Value struct {
	// Path is that of the request, such as secret/data/app.
	Path string
	// Version is 0 for a secret without versions.
	Version uint32
	// Fields is nil if the value is not an object. Whole is then all that it has.
	Fields map[string]string
	Whole  string
	// Targets has the versions of the KV secrets that references took values from, by the path of
	// the request.
	Targets map[string]uint32
	// Lease covers dynamic credentials. The receiver closes or revokes it.
	Lease *client.Lease
	Err   error
}

// Follow sends the value of a path, and each later one, until ctx ends. It detects changes as Serve
// does, and outlasts errors. A value can be sent again.
//
// Held, if not nil, is a lease on the path that the caller already has. The first value is then the
// one that replaces it.
func Follow(ctx context.Context, cluster *client.Client, path string, held *client.Lease, log func(format string, args ...any), values chan<- Value) {
	source := newFeed(cluster, log)
	defer source.workers.Wait()
	f := &follower{feed: &source, Query: render.Read(path), apiPaths: true, replaced: cluster.WatchIdentity()}
	if held != nil {
		_, why := f.hold(ctx, held, again)
		if ctx.Err() != nil {
			return
		}
		log("the lease on %s %s; requesting a new one", f.Path, why)
	}
	source.workers.Go(func() { f.run(ctx) })
	state := newFollowed(&source)
	for {
		select {
		case r := <-source.reports:
			for _, v := range state.take(ctx, r) {
				select {
				case values <- v:
				case <-ctx.Done():
					source.revokeAll([]*client.Lease{v.Lease})
				}
			}
		case <-ctx.Done():
			return
		}
	}
}

// Render executes the template with fields as its dot. The template can come from another tenant:
// it has few functions, bounded time and memory, and neither secrets nor variables. An error
// contains no value.
func (t *Template) Render(name string, fields map[string]string) ([]byte, error) {
	parsed, err := render.Parse(name, t.Text, render.Options{
		LeftDelimiter: t.LeftDelimiter, RightDelimiter: t.RightDelimiter, ErrorOnMissingKey: t.ErrorOnMissingKey, Untrusted: true,
	})
	if err != nil {
		return nil, err
	}
	dot := map[string]any{}
	for field, value := range fields {
		dot[field] = value
	}
	return parsed.ExecuteWith(nil, dot)
}
