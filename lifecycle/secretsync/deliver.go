package secretsync

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/queue"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination"
)

const (
	// patience bounds a read or change of one copy.
	patience = 15 * time.Second
	// settling is how long after its claim a change is expected to be able to arrive.
	settling = 2 * patience
	// readLag is the pause before a read that may be stale is repeated.
	readLag = time.Second
	// A copy stays pending for this many transient failures of its secret, and of its sync in a
	// row.
	toleratedPerSecret, toleratedPerSync = 5, 16
	// namesPrefix has a record for each name that a sync uses. The Description in its index is the
	// ID of the copy.
	namesPrefix = "core/sync-names/"
)

var (
	errOutdated  = fault.New(fault.Conflict, "the secret or the sync has changed")
	errNameTaken = fault.New(fault.Precondition, "another secret or field maps to the same name; rename one of them")
)

func (y Sync) namePath(name string) string {
	if y.kind().IgnoresCase {
		name = strings.ToLower(name)
	}
	return namesPrefix + copies.Digest(y.Owner, name)
}

// outcome is the result of reconciling one secret.
type outcome struct {
	// failed asks for another attempt after a pause, and unsettled for one at that time.
	failed    bool
	unsettled int64
	// rejected says that all copies failed with an error that is likely to persist.
	rejected bool
	// behind says that a copy is not current.
	behind bool
}

// reconcile makes the copies of one secret agree with it, after a number of failed attempts.
func (w *worker) reconcile(ctx context.Context, name string, l *line, failures int) (o outcome) {
	defer func() { // or one secret would stop one leader after the other
		if p := recover(); p != nil {
			w.warn(ctx, fault.Caught(p))
			o.failed, o.behind = true, true
		}
	}()
	var tasks []*task
	err := w.read(func(c *scope) (err error) {
		tasks, err = c.tasks(name)
		return err
	})
	if err == nil && len(tasks) > 1 {
		err = w.announce(ctx, tasks)
	}
	if err != nil {
		w.warn(ctx, err)
		return outcome{failed: true, behind: true}
	}
	o.rejected = len(tasks) > 0
	for _, t := range tasks {
		err := w.perform(ctx, t, l, failures)
		if err == errOutdated {
			return outcome{failed: true}
		}
		o.failed = o.failed || err != nil || t.awaitsApproval()
		o.rejected = o.rejected && err != nil && !fault.Is(err, fault.Unavailable)
		o.behind = o.behind || err != nil || t.stored.Sync != "" && t.State != copies.Current
		if t.verdict == nil {
			o.unsettled = max(o.unsettled, t.stored.Unsettled)
		}
	}
	return o
}

func (w *worker) perform(ctx context.Context, t *task, l *line, failures int) error {
	if v := t.decideLocally(l.checks); v != nil {
		return w.record(ctx, t, *v)
	}
	t.checked = l.checks
	v, err := w.attempt(ctx, t, l.class)
	if err == nil {
		w.failures.Store(0)
		err = w.record(ctx, t, v)
	}
	if err != nil && err != errOutdated && ctx.Err() == nil {
		if err == errNameTaken { // what was found in the store is another copy
			t.Exists, t.Digest = t.stored.Exists, t.stored.Digest
		}
		w.store.failures.Add(1)
		if !t.awaitsApproval() { // a failed read must not erase that
			w.warn(ctx, w.record(ctx, t, w.afterFailure(t, err, failures)))
		}
	}
	return err
}

// afterFailure does not report a copy as failed while a retry is likely to succeed.
func (w *worker) afterFailure(t *task, err error, failures int) verdict {
	if fault.Is(err, fault.Unavailable) && w.failures.Add(1) <= toleratedPerSync && failures < toleratedPerSecret && t.stored.State != copies.Failed {
		return verdict{action: copies.Pending}
	}
	return verdict{copies.Failed, w.describe(err, t)}
}

// describe returns the message of an error, unless the store has repeated a secret in it.
func (y Sync) describe(err error, t *task) string {
	const shortest = 6 // shorter values occur in any text
	message, secrets := fault.From(err).Msg, []string{y.Settings.Destination.Secret}
	if t.value != nil {
		secrets = append(secrets, string(t.value.Data))
		if object.Check(t.value.Data) == nil {
			for _, part := range partsOf(&conclavev1.Value{Kind: &conclavev1.Value_Object{Object: t.value.Data}}) {
				secrets = append(secrets, string(part.Data))
			}
		}
	}
	if slices.ContainsFunc(secrets, func(s string) bool { return len(s) >= shortest && strings.Contains(message, s) }) {
		return "the request failed; the store's message is not shown, because it contains part of a secret"
	}
	return message
}

// attempt takes a turn in the queue of the destination.
func (w *worker) attempt(ctx context.Context, t *task, class queue.Class) (verdict, error) {
	w.link.connection.Wait(ctx)
	turn, err := w.store.queues.Wait(ctx, w.Generation, queue.Change{Class: class})
	if err != nil {
		return verdict{}, err
	}
	v, err := w.exchange(ctx, t)
	switch {
	case err == nil:
		turn.End(queue.Done, nil)
	case err == errOutdated || err == errNameTaken || destination.Throttled(err) || ctx.Err() != nil:
		turn.End(queue.Skipped, nil)
	default: // also for a rejection, because wrong credentials would be tried for every secret
		turn.End(queue.Unknown, fault.New(fault.Unavailable, "%s", w.describe(err, t)))
	}
	return v, err
}

// exchange reads the copy, changes it if necessary, and returns what to record.
func (w *worker) exchange(ctx context.Context, t *task) (verdict, error) {
	began := w.store.Host.Node().Now()
	reading, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	remote, err := w.readCopy(reading, t)
	if err != nil {
		return verdict{}, err
	}
	y := w.current.Load()
	v := y.decide(t, remote)
	if t.mayBeStale(v, remote) && sleep.For(reading, readLag) {
		if remote, err = w.readCopy(reading, t); err != nil {
			return verdict{}, err
		}
		v = y.decide(t, remote)
	}
	switch {
	case v.changesStore() && t.awaitsApproval() && (!y.Repair || !t.checked):
		v = t.awaiting()
	case v.changesStore():
		if v, err = w.change(ctx, t, v.action, remote); err != nil {
			return v, err
		}
	case v.action == copies.Current && (!t.unchanged() || remote.Version != t.RemoteVersion):
		if t.delivered() && t.Unsettled == 0 { // the store may have returned an outdated version
			t.Unsettled = began.Add(settling).Unix()
		}
		w.confirm(t, remote.Revision)
	case v.action == forget && t.Exists && began.Sub(time.Unix(t.Written, 0)) < settling: // it may not be visible yet
		t.Unsettled = max(t.Unsettled, time.Unix(t.Written, 0).Add(settling).Unix())
	}
	if t.Unsettled <= began.Unix() {
		t.Unsettled = 0
	}
	return t.withReplicas(v, cmp.Or(remote, new(destination.Remote))), nil
}

// readCopy repeats a failed read immediately, except during an outage.
func (w *worker) readCopy(ctx context.Context, t *task) (*destination.Remote, error) {
	read := w.link.readPatiently
	if w.unreadable.Load() {
		read = w.link.Read
	}
	remote, err := read(ctx, t.Name, t.knownVersion())
	w.unreadable.Store(fault.Is(err, fault.Unavailable))
	return remote, err
}

// withReplicas records the replicas of a copy, which is not current while one of them is outdated.
func (t *task) withReplicas(v verdict, remote *destination.Remote) verdict {
	if t.Replicas = remote.Replicas; v.action == copies.Current && remote.Unreplicated != "" {
		t.Version = t.version
		return verdict{copies.Failed, remote.Unreplicated}
	}
	return v
}

// mayBeStale reports whether a verdict could come from a read that lags behind the sync's last
// change: new drift, a copy that is missing although it was sent, or one that exists although it
// was deleted.
func (t *task) mayBeStale(v verdict, remote *destination.Remote) bool {
	return v.action == copies.Drifted && t.State != copies.Drifted || v.action == forget && remote == nil && t.delivered() ||
		v.action == copies.Current && !t.Exists || v.action == create && remote == nil && t.Unsettled != 0
}

func (w *worker) confirm(t *task, r destination.Revision) {
	t.Exists, t.Owner, t.RemoteId, t.RemoteVersion = true, w.Owner, r.ID, r.Version
	t.Digest, t.Written = t.digest, w.store.Host.Node().Now().Unix()
}

// change claims, audits and makes a change. The claim comes after the read of the store, so a
// leader that is deposed cannot base an old value on a newer version.
func (w *worker) change(ctx context.Context, t *task, action string, remote *destination.Remote) (v verdict, err error) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	existed, unsettled := t.Exists, t.Unsettled
	t.Exists, t.State, t.Detail, t.Unsettled = true, copies.Pending, "", w.store.Host.Node().Now().Add(settling).Unix()
	if err = w.commit(ctx, t, func(c *scope) error { return c.claim(t) }); err == nil {
		t.stored = proto.CloneOf(t.CopyRecord)
		err = w.note(t, action)
	}
	if err != nil {
		t.Exists, t.Unsettled = existed, unsettled
		return v, err
	}
	v, err = w.send(ctx, t, remote)
	switch {
	case err == nil:
		w.store.writes.Add(1)
		t.Unsettled = unsettled
	case errors.Is(err, destination.ErrAwaitsApproval):
		t.Unsettled = unsettled
		return t.awaiting(), nil
	case !fault.Is(err, fault.Unavailable) || destination.Throttled(err):
		t.Exists, t.Unsettled = existed || remote != nil, unsettled
	}
	return v, err
}

func (w *worker) send(ctx context.Context, t *task, remote *destination.Remote) (verdict, error) {
	if t.value == nil {
		return verdict{action: forget}, w.link.Delete(ctx, t.Name, remote)
	}
	from := cmp.Or(remote, new(destination.Remote)).Version
	id := w.digestOf(fmt.Appendf(nil, "%x %s %s", t.digest, t.ID, from))[:16]
	revision, err := w.link.Write(ctx, destination.Change{Name: t.Name, Owner: w.Owner, Value: *t.value, Expires: t.expires, Seen: remote, Token: hex.EncodeToString(id)})
	if err == nil {
		w.confirm(t, revision)
	}
	return verdict{action: copies.Current}, err
}

func (w *worker) note(t *task, action string) error {
	return w.store.Host.NoteIn(w.namespace, "jobs/sync", []audit.Field{
		{Name: "action", Value: action},
		{Name: "namespace", Value: w.namespacePath},
		{Name: "sync", Value: w.Name},
		{Name: "author", Value: w.Author.Id},
		{Name: "secret", Value: t.path},
		{Name: "version", Value: strconv.FormatUint(uint64(t.version), 10)},
		{Name: "copy", Value: t.Place()},
	}...)
}
