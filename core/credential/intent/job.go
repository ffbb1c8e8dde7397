package intent

import (
	"context"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/queue"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// The job scans the intents at least once per looks, and at most once per soonest.
	looks   = 500 * time.Millisecond
	soonest = 10 * time.Millisecond
	alarm   = "changes-outside"
	// alarmAfter is how long a change may fail before the alarm is raised.
	alarmAfter = 30 * time.Second
	// maxUnconfirmed is how long a revocation may wait for its target before the alarm is raised.
	maxUnconfirmed = 15 * time.Minute
)

// retries is the backoff of a single change. It applies even while other changes of the same target
// succeed.
var retries = backoff.Pauses{First: 500 * time.Millisecond, Max: 20 * time.Second}

var recordKinds = engine.Declare(engine.RestoreNever, state.IntentsPrefix+"*")

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Metrics: s, Records: recordKinds, Jobs: []cluster.Job{{Name: "intents", Run: s.settleAll}}}
}

// Retry ends the backoff of all targets and changes. It has an effect only on the leader.
func (s *Store) Retry() {
	s.Requeue()
	s.queues.Reset()
}

// Requeue ends the backoff of all changes, but not that of their targets.
func (s *Store) Requeue() { s.retry.Store(true) }

// job queues the intents that no caller waits for, during one term.
type job struct {
	*Store
	workers sync.WaitGroup
	made    chan *done

	// known guards entries and their fields.
	known   sync.Mutex
	entries map[state.Key]*entry
	scans   int
}

// entry is what the job knows about an intent.
type entry struct {
	// revision is that of the record which the next fields were read from.
	revision uint64
	kind     string
	target   target
	change   queue.Change
	// late is when a change that has succeeded is due again, in Unix milliseconds of cluster time.
	late int64
	// unconfirmed says that a revocation waits for its target.
	unconfirmed bool

	backoff backoff.State
	since   time.Time
	// cancel is set while the change is in its queue or running.
	cancel func()
	// removed is set once the mount is removed.
	removed bool
	// scan is the last scan that found the intent.
	scan int
}

// settleAll settles what requests have left behind, including those of former leaders, until the
// term ends.
func (s *Store) settleAll(ctx context.Context, _ uint64) error {
	s.queues.Reset()
	j := &job{Store: s, made: make(chan *done, 2*maxConfirmed), entries: map[state.Key]*entry{}}
	var settled atomic.Int64
	var confirming sync.WaitGroup
	confirming.Go(func() { s.confirmMany(ctx, j.made, &settled) })
	defer func() {
		j.forget(func(*entry) bool { return true })
		j.workers.Wait()
		close(j.made)
		confirming.Wait()
		s.publish(backlog{})
	}()
	for pause := soonest; sleep.For(ctx, pause); {
		if n := settled.Swap(0); n > 0 {
			if err := s.host.Note("jobs/intents", audit.Field{Name: "settled", Value: strconv.FormatInt(n, 10)}); err != nil {
				return err
			}
		}
		began := time.Now()
		_ = domain.Read(s.host, func(root *state.View) error { j.scan(ctx, root); return nil }) // a sealed node has nothing to do
		pause = min(soonest+10*time.Since(began), looks)
		select {
		case <-ctx.Done():
		case <-s.wake:
		case <-time.After(sleep.Rounded(looks)):
		}
	}
	return nil
}

// scan queues the intents that are due, and forgets those that are gone.
func (j *job) scan(ctx context.Context, root *state.View) {
	j.known.Lock()
	j.scans++
	now, clusterNow, retry := time.Now(), j.host.Node().Now(), j.retry.Swap(false)
	count, down := backlog{}, map[target]bool{}
	for of := range root.Overdue(clusterNow) {
		if !strings.HasPrefix(of.Path, mount.Intents) {
			continue
		}
		in, _ := root.In(of.Namespace)
		removed := !j.mounts.Has(in, mountOf(of.Path))
		for path := range in.Scan(of.Path, "") {
			at := in.Key(path)
			e, free := j.entries[at], j.claimed(at) == nil
			if free {
				e = j.load(in, at, e)
			}
			if e == nil {
				continue
			}
			if retry || removed != e.removed { // the rotations of a removed mount are withdrawn now
				e.backoff, e.removed = backoff.State{}, removed
			}
			if free && e.cancel == nil && e.backoff.Ready(now) && e.late <= clusterNow.UnixMilli() {
				j.enqueue(ctx, at, e)
			}
			if _, checked := down[e.target]; !checked {
				down[e.target] = j.queues.Down(e.target) != nil
			}
			e.scan = j.scans
			count.add(e, down[e.target], now)
		}
	}
	j.known.Unlock()
	j.forget(func(e *entry) bool { return e.scan != j.scans })
	j.mu.Lock()
	maps.DeleteFunc(j.fresh, func(at state.Key, c committed) bool { // removed before the first attempt
		return j.entries[at] == nil && c.revision < root.Revision().Index && !exists(root, at)
	})
	j.mu.Unlock()
	j.publish(count)
}

func exists(root *state.View, at state.Key) bool {
	in, open := root.In(at.Namespace)
	return open && in.RevisionOf(at.Path) != 0
}

// load returns the entry of an intent, and reads the record if it has changed.
func (j *job) load(in *state.View, at state.Key, before *entry) *entry {
	revision := in.RevisionOf(at.Path)
	if before != nil && before.revision == revision {
		return before
	}
	r, err := state.Read(in.Begin(false), at.Path, new(peerv1.IntentRecord))
	if err != nil { // the attempt reports the error
		r = new(peerv1.IntentRecord)
	}
	e := &entry{revision: revision, kind: r.Intent.GetKind(), unconfirmed: r.Waiting != "", since: time.Now()}
	e.target, e.change = j.route(in, at, r, false)
	if r.Until == 0 {
		e.late = r.Late
	}
	if before != nil && before.cancel != nil {
		before.cancel()
	}
	if before != nil && before.kind == e.kind && e.late == 0 { // the same change, after a failure
		e.backoff, e.since, e.removed = before.backoff, before.since, before.removed
	}
	j.entries[at] = e
	return e
}

func (j *job) forget(gone func(*entry) bool) {
	j.known.Lock()
	defer j.known.Unlock()
	maps.DeleteFunc(j.entries, func(_ state.Key, e *entry) bool {
		if gone(e) && e.cancel != nil {
			e.cancel()
		}
		return gone(e)
	})
}

func (j *job) enqueue(ctx context.Context, at state.Key, e *entry) {
	e.cancel = j.queues.Add(e.target, e.change, func(turn *queue.Turn) {
		j.workers.Go(func() { j.try(ctx, turn, at, e) })
	})
}

// try makes one attempt, unless a caller has claimed the intent in the meantime.
func (j *job) try(ctx context.Context, turn *queue.Turn, at state.Key, e *entry) {
	var claim *Claim
	if v, err := j.host.View(); err == nil && hold.Of(v) == nil && ctx.Err() == nil {
		claim = j.Claim(at)
	}
	var made *step
	var err error
	if claim == nil {
		turn.End(queue.Skipped, nil)
	} else {
		made, err = j.attempt(ctx, turn, at, false)
	}
	j.known.Lock()
	if e.cancel = nil; claim != nil { // also after a success, in case it cannot be confirmed
		e.backoff.Fail(retries, time.Now())
	}
	j.known.Unlock()
	if made != nil {
		j.made <- &done{claim, made}
		return
	}
	if err != nil && err != errGone && ctx.Err() == nil {
		j.host.Logger().Warn("a change outside of the cluster failed", "kind", e.kind, "target", e.target.name, "cause", fault.Detail(err))
	}
	claim.Drop()
}

// backlog counts the changes that are not made yet.
type backlog struct {
	waiting, failing int
	// overdue counts the failing changes that are older than alarmAfter.
	overdue int
	// stalled counts the revocations that have waited for maxUnconfirmed.
	stalled int
}

func (b *backlog) add(e *entry, down bool, now time.Time) {
	switch {
	case e.late != 0:
	case down || e.change.Class.Retries():
		if b.failing++; now.Sub(e.since) >= alarmAfter {
			b.overdue++
		}
	default:
		if b.waiting++; e.unconfirmed && now.Sub(e.since) >= maxUnconfirmed {
			b.stalled++
		}
	}
}

// publish updates the metrics and the alarm.
func (s *Store) publish(b backlog) {
	s.changes.WithLabelValues("waiting").Set(float64(b.waiting))
	s.changes.WithLabelValues("failing").Set(float64(b.failing))
	s.host.Node().Alarm(alarm, b.alarm())
}

func (b *backlog) alarm() string {
	switch {
	case b.overdue > 0:
		return fmt.Sprintf("%d changes outside of the cluster, such as account revocations, keep failing; run `conclave read sys/leases` for the causes, and `conclave write sys/leases/tidy` to retry now", b.overdue)
	case b.stalled > 0:
		return fmt.Sprintf("%d revocations are not confirmed after %.0f minutes, and their credentials may still work; run `conclave read sys/leases` to see what they wait for", b.stalled, maxUnconfirmed.Minutes())
	}
	return ""
}
