package core

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/access"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/core/streams"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Change is an event of a watch.
type Change struct {
	// Path is relative to the mount, empty in events that only tell the revision: the first, and
	// now and then one.
	Path     string
	Revision engine.Revision
	Version  uint32
	Deleted  bool
	// Output answers the read of the path, when values were asked for.
	Output proto.Message
}

// Watch is a standing request for the changes below a path of a mount.
type Watch struct {
	// Request holds one operation: the listing, or for one record the read, that the caller must be
	// allowed at each moment. What its path names is watched.
	Request *Request
	// Prefix says that all below the path is meant.
	Prefix bool
	// After resumes a watch; nil begins now.
	After *engine.Revision
	// Read makes the operation that reads a changed path; nil when values are not wanted.
	Read func(path string) Op
}

// watchMark is how often a watcher is told the revision, so that it can
// resume from there.
const watchMark = 10 * time.Second

// watcher is an open Watch.
type watcher struct {
	slot streamSlot
	*Watch
	call   call
	send   func(*Change) error
	waiter *state.Waiter
	place  streams.Claim
	// at is the revision up to which all changes were sent.
	at engine.Revision
}

// Watch sends changes until ctx ends, the caller loses access, or send fails.
func (c *Core) Watch(ctx context.Context, watch *Watch, send func(*Change) error) error {
	if c.stalled() {
		return cluster.ErrStalled
	}
	w := &watcher{Watch: watch, call: call{core: c, request: watch.Request, began: time.Now()}, waiter: c.feed.NewWaiter()}
	w.send = func(change *Change) error {
		w.slot.free()
		return send(change)
	}
	defer w.waiter.Close()
	defer c.streams.Release(&w.place)
	marks := time.NewTicker(watchMark)
	defer marks.Stop()
	err := onOwnStack(func() error { return w.start(ctx) })
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-marks.C:
			w.advance(w.waiter.Unchanged())
			err = send(&Change{Revision: w.at})
		case err = <-w.waiter.Woken():
			if err == nil {
				err = w.slot.run(ctx, w.call.throttle(isWatchDenied), w.refresh)
			}
		}
	}
	return err
}

func (w *watcher) advance(to engine.Revision) {
	if to.Epoch == w.at.Epoch {
		w.at.Index = max(w.at.Index, to.Index)
	}
}

func (w *watcher) start(ctx context.Context) error {
	g, err := w.admit(ctx)
	if err != nil {
		return w.call.reject(ctx, err)
	}
	if err := w.call.auditResponse(ctx, &attempt{results: make([]Result, 1)}, w.at.Index); err != nil {
		return err
	}
	if err := w.send(&Change{Revision: w.at}); err != nil {
		return err
	}
	return w.catchUp(ctx, g)
}

func (w *watcher) admit(ctx context.Context) (*watchGrant, error) {
	if err := w.Request.check(); err != nil {
		return nil, err
	}
	g, err := w.authorize(ctx)
	if err != nil {
		return nil, err
	}
	if g.target.Rest == "" && !w.Prefix {
		return nil, fault.New(fault.Invalid, "specify a secret or a directory to watch")
	}
	if w.at = g.view.Revision(); w.After != nil {
		if w.After.Epoch == w.at.Epoch && w.After.Index > w.at.Index {
			return nil, fault.New(fault.OutOfRange, "the requested revision is in the future; list and watch from the revision of the listing")
		}
		w.at = *w.After
	}
	if err := w.call.core.feed.Holds(w.at); err != nil {
		return nil, err
	}
	kind := streams.OtherWatches
	if w.Read != nil {
		kind = streams.ValueWatches
	}
	return g, w.call.core.streams.Take(&w.place, w.call.identity.Identity, kind, 1)
}

func (w *watcher) refresh(ctx context.Context) error {
	w.advance(w.waiter.Unchanged()) // the feed may have dropped the unrelated events since at
	g, err := w.authorize(ctx)
	if err != nil {
		return err
	}
	return w.catchUp(ctx, g)
}

// catchUp sends the changes up to the state on which the watch was authorized.
func (w *watcher) catchUp(ctx context.Context, g *watchGrant) error {
	w.waiter.Sleep(&g.dependencies)
	events, err := w.call.core.feed.Matching(w.at, g.view.Revision(), func(e *state.Event) bool {
		return e.Namespace == g.target.Namespace && w.covers(g.target, e.Path)
	})
	if err != nil {
		return err
	}
	for _, e := range slices.DeleteFunc(events, g.hides) {
		if err := w.tell(ctx, g.target.Mount, e); err != nil {
			return err
		}
	}
	w.advance(g.view.Revision())
	return nil
}

// covers reports whether a record is watched.
func (w *Watch) covers(t *mount.Target, record string) bool {
	path, ok := strings.CutPrefix(record, t.Mount.Prefix)
	switch {
	case !ok || strings.HasPrefix(path, engine.Private):
		return false
	case path == t.Rest || w.Prefix && t.Rest == "":
		return true
	}
	return w.Prefix && strings.HasPrefix(path, t.Rest+"/")
}

// watchGrant is what a watcher may see in one state.
type watchGrant struct {
	dependencies state.Dependencies
	view         *state.View
	target       *mount.Target
	// sees is nil if the caller sees the secrets of all environments.
	sees func(environment string) bool
	// listing is set for a directory in a KV mount.
	listing *access.Listing
}

// hides reports whether the caller may see at most the name of the secret.
func (g *watchGrant) hides(e state.Event) bool {
	if g.listing != nil && g.listing.HidesChange(e.Path[len(g.target.Mount.Prefix):]) {
		return true
	}
	if g.sees == nil {
		return false
	}
	x := g.view.Index(e.Path)
	return x != nil && !g.sees(x.Environment)
}

func (w *watcher) authorize(ctx context.Context) (*watchGrant, error) {
	c, op, g := &w.call, &w.Request.Ops[0], new(watchGrant)
	return g, c.evaluate(ctx, &w.slot, &g.dependencies, func(a *attempt, in *state.Chain) error {
		if err := c.charge(a, in); err != nil {
			return err
		}
		if c.hasLimitedUses() {
			return errLimitedUses
		}
		g.view = a.tx.View
		t := c.core.mounts.Watched(g.view, op.Verb, op.Path)
		if err := c.permit(a, *cmp.Or(t, new(mount.Target)), t != nil, op); err != nil {
			return err
		}
		if t == nil {
			return fault.New(fault.NotFound, "there is no such mount; see 'conclave mount list'").WithCode(fault.NoRoute, "path", op.Path)
		}
		if g.target = t; op.Verb.Lists() {
			g.sees = c.identity.Sees(a.from+op.Path, access.CapabilityOf(op.Verb), a.now)
			if t.Mount.IsKV() {
				g.listing = new(c.listing(a, *t, op, true))
			}
		}
		record := t.Mount.Prefix + t.Rest
		if g.view.RevisionOf(record); w.Prefix { // the lookup makes the record a dependency
			g.view.DependOnPrefix(strings.TrimSuffix(record, "/") + "/")
		}
		return c.checkWatchable(g.view, a.now, t, op)
	})
}

func isWatchDenied(c *call, a *attempt) bool {
	op := &c.request.Ops[0]
	t := c.core.mounts.Watched(a.tx.View, op.Verb, op.Path)
	return t == nil || c.permit(a, *t, true, op) != nil || c.checkWatchable(a.tx.View, a.now, t, op) != nil
}

func (w *watcher) tell(ctx context.Context, m *mount.Mount, e state.Event) error {
	change := &Change{
		Path: e.Path[len(m.Prefix):], Revision: engine.Revision{Epoch: w.at.Epoch, Index: e.Revision},
		Version: e.Version, Deleted: e.Gone || e.Purged,
	}
	if w.Read != nil && !change.Deleted {
		results, _, err := w.call.core.Do(ctx, w.Request.standingRead(w.Read(change.Path)))
		switch {
		case fault.Is(err, fault.NotFound): // changed again meanwhile; its event follows
		case err != nil:
			return err
		default:
			change.Output = results[0].Output
		}
	}
	return w.send(change)
}
