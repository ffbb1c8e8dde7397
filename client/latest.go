package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Latest holds the newest version of one secret in memory. It is safe for many goroutines.
type Latest struct {
	held   atomic.Pointer[held]
	cancel context.CancelFunc
	done   chan struct{}

	// Only run uses these.
	stored        *Secret // with its references
	stopResolving func()
}

type held struct {
	secret *Secret
	err    error
}

// Latest reads a secret and keeps it up to date by a watch, until it or the client is closed. The
// context bounds the first read only. It needs the right to read the secret, which must exist.
// References become fields, and follow their targets.
//
//	db, err := kv.Latest(ctx, "app/db")
//	...
//	defer db.Close()
//	secret, err := db.Get() // for each use
func (k *KV) Latest(ctx context.Context, path string) (*Latest, error) {
	first, err := k.Get(ctx, path) // unlike a watch, it gives up when no node answers
	if err != nil {
		return nil, err
	}
	resolved, _, err := k.resolve(ctx, first)
	if err != nil {
		return nil, err
	}
	watching, cancel := context.WithCancel(context.WithoutCancel(ctx))
	l := &Latest{cancel: cancel, done: make(chan struct{}), stored: first, stopResolving: func() {}}
	l.held.Store(&held{secret: resolved})
	go l.run(watching, k, path)
	return l, nil
}

// Get returns the newest version that has arrived, without a call. While no node can be reached,
// that is the last one known. It returns ErrNotFound while the secret is deleted, and the cluster's
// error while the program may not read it; it recovers by itself from both. The same applies to
// the targets of references.
func (l *Latest) Get() (*Secret, error) {
	h := l.held.Load()
	return h.secret, h.err
}

// Close ends the watch. Get returns ErrCanceled from then on.
func (l *Latest) Close() {
	l.cancel()
	<-l.done
}

func (l *Latest) run(ctx context.Context, k *KV, path string) {
	defer close(l.done)
	defer l.held.Store(&held{err: &Error{Reason: ErrCanceled, Message: path + " is no longer watched: the watch or the client was closed"}})
	defer func() { l.stopResolving() }()
	pauses := backoff.Pauses{First: 100 * time.Millisecond, Max: 10 * time.Second}
	for failures := 0; ; failures++ {
		listed, err := l.follow(ctx, k, path)
		if ctx.Err() != nil || k.cluster.nodes.closed.Load() {
			return
		}
		if listed {
			failures = 0
		}
		if e := FromError(err); e == nil || !e.passing() {
			l.hold(ctx, k, &held{err: err})
		}
		if !sleep.For(ctx, pauses.After(failures+1)) {
			return
		}
	}
}

// follow holds each new version until the watch fails.
func (l *Latest) follow(ctx context.Context, k *KV, path string) (listed bool, err error) {
	gone := &held{err: &Error{Reason: ErrNotFound, Message: path + " is deleted"}}
	var existing *held
	for e, err := range k.Watch(ctx, path, WatchOptions{Existing: true, Values: true}) {
		now := l.stored
		switch {
		case err != nil:
			return listed, err
		case e.Kind == Listing:
			existing = gone
		case e.Kind == Existing:
			existing = &held{secret: e.Secret}
		case e.Kind == Listed:
			listed = true
			l.hold(ctx, k, existing)
		case e.Secret != nil && now != nil && e.Version > now.Version:
			l.hold(ctx, k, &held{secret: e.Secret})
		default: // the event may be older than the listing, and only a read tells
			secret, err := k.Get(ctx, path)
			if err != nil && !errors.Is(err, ErrNotFound) {
				return listed, err
			}
			l.hold(ctx, k, &held{secret, err})
		}
	}
	return listed, ctx.Err()
}
