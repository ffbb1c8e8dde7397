package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"strings"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// followVersioned is follow for a path in a versioned KV mount, whose changes are pushed.
func (f *follower) followVersioned(ctx context.Context, mount string) error {
	kv := f.cluster.KV(strings.TrimSuffix(mount, "/"))
	endpoint, name := "data", strings.TrimSuffix(strings.TrimPrefix(f.Path+"/", mount), "/")
	first, rest, nested := strings.Cut(name, "/")
	switch {
	case f.Verb == "list" && first == "metadata":
		endpoint, name = first, rest
	case f.Verb == "list":
		endpoint = "metadata"
	case f.apiPaths && nested && (first == "data" || first == "metadata" || first == "subkeys"):
		endpoint, name = first, rest
	}
	switch f.at = strings.TrimSuffix(mount+endpoint+"/"+name, "/"); {
	case endpoint == "metadata":
		return f.requestOnChange(ctx, kv, name)
	case endpoint == "data" && f.Input == "":
		return f.watch(ctx, kv, name)
	case endpoint == "data" && isConfig(name):
		return f.pollVersion(ctx, kv, name)
	}
	return f.poll(ctx)
}

// isConfig reports whether a secret can have the variables of a service, and thus references.
func isConfig(path string) bool { return reference.ScopeOf(path) != reference.Scope{} }

var errNoVariables = errors.New("if the service has no variables yet, add them with 'conclave env set' or 'conclave env import'")

// pollVersion is poll for one version or stage. The generic response would lack its references.
func (f *follower) pollVersion(ctx context.Context, kv *client.KV, path string) (err error) {
	var in struct {
		Version uint32 `json:",string"`
		Stage   client.Stage
	}
	var secret *client.Secret
	switch {
	case json.Unmarshal([]byte(f.Input), &in) != nil, in.Version != 0 && in.Stage != "":
		return f.poll(ctx) // the cluster says what is wrong
	case in.Stage != "":
		secret, err = kv.GetStage(ctx, path, in.Stage)
	default:
		secret, err = kv.GetVersion(ctx, path, in.Version)
	}
	if err == nil {
		f.send(ctx, report{content: contentOf(secret)})
		sleep.For(ctx, again)
	}
	return err
}

// events is a watch that begins with a listing. It reports an outage, and goes on without a pause.
// The listing that follows the outage clears the error.
func (f *follower) events(ctx context.Context, kv *client.KV, path string, o client.WatchOptions) iter.Seq2[client.Event, error] {
	o.Existing, o.FailOnOutage = true, true
	return func(yield func(client.Event, error) bool) {
		for outage := true; outage; {
			outage = false
			for event, err := range kv.Watch(ctx, path, o) {
				if outage = ctx.Err() == nil && isOutage(err); outage {
					f.fail(ctx, err)
				} else if !yield(event, err) {
					return
				}
			}
		}
	}
}

func isOutage(err error) bool {
	return errors.Is(err, client.ErrUnavailable) || errors.Is(err, client.ErrSealed) || errors.Is(err, client.ErrUnknown)
}

// watch reports each new version of a secret.
func (f *follower) watch(ctx context.Context, kv *client.KV, path string) error {
	exists := false
	for event, err := range f.events(ctx, kv, path, client.WatchOptions{Values: true}) {
		switch {
		case errors.Is(err, client.ErrExhausted): // the identity has all the watches that it may have
			secret, err := kv.Get(ctx, path)
			if err != nil {
				return err
			}
			f.send(ctx, report{content: contentOf(secret)})
			sleep.For(ctx, spread(again))
			return nil
		case err != nil:
			return err
		case event.Kind == client.Listing:
			exists = false
		case event.Secret != nil:
			exists = true
			f.send(ctx, report{content: contentOf(event.Secret)})
		case event.Kind == client.Listed && !exists:
			_, err := kv.Get(ctx, path) // says why there is none
			if !errors.Is(err, client.ErrNotFound) {
				return err
			}
			if strings.HasPrefix(path, "data/") && !f.apiPaths {
				err = fmt.Errorf("%w; did you mean %s, without data/?", err, strings.Replace(f.Path, "data/", "", 1))
			} else if isConfig(path) && neverWritten(ctx, kv, path) {
				err = fmt.Errorf("%w; %w", err, errNoVariables)
			}
			f.fail(ctx, err)
		case event.Deleted:
			f.fail(ctx, errors.New("the secret was deleted"))
		}
	}
	return nil
}

func neverWritten(ctx context.Context, kv *client.KV, path string) bool {
	d, err := kv.Describe(ctx, path)
	return errors.Is(err, client.ErrNotFound) || err == nil && d.Current == 0
}

// requestOnChange repeats the request for a list or for metadata whenever that may have changed.
func (f *follower) requestOnChange(ctx context.Context, kv *client.KV, path string) error {
	for event, err := range f.events(ctx, kv, path, client.WatchOptions{Folder: f.Verb == "list"}) {
		if err != nil { // a watch needs more permissions than the request, which tells the real error
			return f.poll(ctx)
		}
		if event.Kind != client.Listed && event.Kind != client.Changed {
			continue
		}
		if err := f.request(ctx); errors.Is(err, client.ErrNotFound) {
			f.fail(ctx, err)
		} else if err != nil {
			return err
		}
	}
	return nil
}
