package kubeapi

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Retries are the pauses after failed requests.
var Retries = backoff.Pauses{First: 250 * time.Millisecond, Max: 30 * time.Second}

// Watcher receives the objects of a watch, from one goroutine.
type Watcher[T any] struct {
	// Listed gets all objects, at first and whenever changes may have been missed.
	Listed func([]T)
	// Changed gets an object that was added, modified or deleted.
	Changed func(object T, deleted bool)
	// Failed gets each error before the retry.
	Failed func(error)
}

// Watch follows a collection or one object until ctx ends.
func Watch[T any](ctx context.Context, c *Client, r Ref, w Watcher[T]) {
	selector := url.Values{}
	if r.Name != "" { // RBAC then applies its resourceNames
		selector.Set("fieldSelector", "metadata.name="+r.Name)
		r.Name = ""
	}
	path := r.path() + "?" + selector.Encode()
	for version, failures := "", 0; ctx.Err() == nil; {
		var err error
		began := time.Now()
		if version == "" {
			version, err = w.list(ctx, c, path)
		}
		if err == nil {
			version, err = w.stream(ctx, c, path, version)
		}
		if errors.As(err, new(*Error)) { // the version may be too old, or too new after a restore of etcd
			version = ""
		}
		if err != nil && ctx.Err() == nil && !HasCode(err, http.StatusGone) {
			w.Failed(err)
		}
		if failures++; time.Since(began) > Retries.Max {
			failures = 0
		}
		sleep.For(ctx, Retries.Jittered(failures))
	}
}

func (w Watcher[T]) list(ctx context.Context, c *Client, path string) (version string, err error) {
	var list struct {
		Metadata Meta
		Items    []T
	}
	if err := c.do(ctx, http.MethodGet, path, "", nil, &list); err != nil {
		return "", err
	}
	w.Listed(list.Items)
	return list.Metadata.ResourceVersion, nil
}

// stream delivers the changes after a version, and returns the last version that it has seen.
func (w Watcher[T]) stream(ctx context.Context, c *Client, path, version string) (string, error) {
	seconds := 300 + rand.N(300)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(seconds)*time.Second+requestTimeout)
	defer cancel()
	query := url.Values{"watch": {"true"}, "allowWatchBookmarks": {"true"}, "resourceVersion": {version}, "timeoutSeconds": {strconv.Itoa(seconds)}}
	body, err := c.open(ctx, http.MethodGet, path+"&"+query.Encode(), "", nil)
	if err != nil {
		return version, err
	}
	defer body.Close()
	for events := json.NewDecoder(body); ; {
		var event struct {
			Type   string
			Object json.RawMessage
		}
		if err := events.Decode(&event); errors.Is(err, io.EOF) {
			return version, nil
		} else if err != nil {
			return version, err
		}
		if event.Type == "ERROR" {
			failure := new(Error)
			_ = json.Unmarshal(event.Object, failure) // it is an error either way
			return "", failure
		}
		var header struct{ Metadata Meta }
		var object T
		if err := errors.Join(json.Unmarshal(event.Object, &header), json.Unmarshal(event.Object, &object)); err != nil {
			return "", err
		}
		if version = header.Metadata.ResourceVersion; event.Type != "BOOKMARK" {
			w.Changed(object, event.Type == "DELETED")
		}
	}
}
