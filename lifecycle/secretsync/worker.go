package secretsync

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/core/approval/required"
	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/queue"
)

const (
	// ticks is the pause between two looks at the change feed.
	ticks = 100 * time.Millisecond
	// evaluations is the pause between two looks at the author and at what is due.
	evaluations = 500 * time.Millisecond
	// sweeps is the longest pause between two comparisons of all secrets with their records, which
	// notice policy rules that expire. Checks also read the store.
	sweeps = 5 * time.Minute
	checks = time.Hour
)

// Retries are the pauses after a failed delivery. Tests shorten them.
var Retries = backoff.Pauses{First: time.Second, Max: time.Minute}

// line is a queue of secrets with its own share of the concurrent attempts, so that a new value
// never waits for a backlog.
type line struct {
	class          queue.Class
	limit, running int
	// checks says that the store is read even if nothing has changed.
	checks bool
	names  []string
	queued map[string]bool
}

func (l *line) add(names ...string) {
	if len(l.names) == 0 {
		l.queued = map[string]bool{}
	}
	for _, name := range names {
		if !l.queued[name] {
			l.names, l.queued[name] = append(l.names, name), true
		}
	}
}

// next removes the first name that is not busy.
func (l *line) next(busy map[string]bool) (name string, ok bool) {
	i := slices.IndexFunc(l.names, func(name string) bool { return !busy[name] })
	if i < 0 || l.running == l.limit {
		return "", false
	}
	name, l.names[i] = l.names[i], l.names[0]
	l.names = l.names[1:]
	delete(l.queued, name)
	return name, true
}

func (l *line) idle() bool { return len(l.names)+l.running == 0 }

// result is an outcome on its way to the worker's goroutine.
type result struct {
	outcome
	name string
	line *line
}

// trouble is what is known of a secret that needs attention.
type trouble struct {
	outcome
	pause backoff.State
}

// worker runs one generation of a sync.
type worker struct {
	Sync
	store                    *Store
	namespace, namespacePath string
	link                     link
	// current is the sync with the progress of its checks.
	current atomic.Pointer[Sync]
	behind  atomic.Int64
	// failures counts the failed attempts since the last success.
	failures atomic.Int64
	// unreadable says that the last read of the store failed.
	unreadable atomic.Bool

	// Only the goroutine of run uses the rest.
	changed, sweep, check, retry, rejected line
	busy                                   map[string]bool
	troubles                               map[string]*trouble
	followed                               engine.Revision
	// permissions is what the last sweep depended on.
	permissions      string
	swept, evaluated time.Time
	checking         bool
}

func (s *Store) newWorker(in *state.View, y Sync) (w *worker, err error) {
	if y.consent, err = loadConsent(in.Begin(false), y.Name); err != nil {
		return nil, err
	}
	w = &worker{
		Sync: y, store: s, namespace: in.Namespace(), followed: in.Revision(), busy: map[string]bool{}, troubles: map[string]*trouble{},
		changed:  line{class: queue.Awaited, limit: 8},
		sweep:    line{class: queue.Background, limit: 4},
		check:    line{class: queue.Background, limit: 2, checks: true},
		retry:    line{class: queue.Unsettled, limit: 2},
		rejected: line{class: queue.Declined, limit: 2},
	}
	w.current.Store(&y)
	if w.namespacePath, err = in.Path(); err != nil {
		return nil, err
	}
	if w.link, err = s.connect(w.namespace, y); err != nil {
		return nil, err
	}
	return w, nil
}

func (w *worker) run(ctx context.Context) {
	defer w.link.connection.Close()
	ticker, results := time.NewTicker(ticks), make(chan result)
	defer ticker.Stop()
	for w.tick(ctx); ctx.Err() == nil; {
		for _, l := range []*line{&w.changed, &w.sweep, &w.check, &w.retry, &w.rejected} {
			for name, ok := l.next(w.busy); ok; name, ok = l.next(w.busy) {
				w.busy[name] = true
				l.running++
				failures := cmp.Or(w.troubles[name], new(trouble)).pause.Failures
				go func(name string) { results <- result{w.reconcile(ctx, name, l, failures), name, l} }(name)
			}
		}
		select {
		case r := <-results:
			w.finish(r)
		case <-ticker.C:
			w.tick(ctx)
		case <-ctx.Done():
		}
	}
	for range w.busy {
		<-results
	}
}

func (w *worker) finish(r result) {
	delete(w.busy, r.name)
	r.line.running--
	if r.outcome == (outcome{}) {
		delete(w.troubles, r.name)
		return
	}
	t := cmp.Or(w.troubles[r.name], new(trouble))
	if w.troubles[r.name], t.outcome = t, r.outcome; r.failed {
		t.pause.Fail(Retries, time.Now())
	}
}

// tick fills the lines.
func (w *worker) tick(ctx context.Context) {
	if root, err := w.store.Host.View(); err == nil {
		w.follow(root)
	}
	if y := w.current.Load(); time.Since(w.evaluated) < evaluations && y.Checked != 0 && y.Removal == nil {
		return
	}
	w.evaluated = time.Now()
	var c *scope
	if w.read(func(found *scope) error { c = found; return nil }) != nil {
		return // the job stops the worker, or the status shows the error
	}
	w.current.Store(&c.Sync)
	w.retryDue(c.now)
	switch permissions := c.permissions(); {
	case !w.sweep.idle():
	case permissions != w.permissions || time.Since(w.swept) >= sweeps:
		w.permissions, w.swept = permissions, time.Now()
		w.sweep.add(w.notFailing(c.tx.View)...)
	case w.Removal != nil:
		w.warn(ctx, w.write(ctx, (*scope).finishRemoval))
	case w.checking && w.check.idle() && (!c.Repair || !w.retrying()):
		err := w.write(ctx, (*scope).finishCheck)
		w.checking = err != nil
		w.warn(ctx, err)
	case !w.checking && c.now.Sub(time.Unix(c.Checked, 0)).Abs() >= checks:
		w.checking = true
		w.check.add(w.notFailing(c.tx.View)...)
	}
}

// retrying reports whether a secret has had its first transient failures. A repair waits for it, or
// the retry would only report the drift again.
func (w *worker) retrying() bool {
	for _, t := range w.troubles {
		if t.failed && !t.rejected && t.pause.Failures <= toleratedPerSecret {
			return true
		}
	}
	return false
}

// notFailing is names without the secrets that the store rejects. Each of those takes seconds, so
// with them a sweep could outlast its interval, and no check would ever start.
func (w *worker) notFailing(v *state.View) []string {
	return slices.DeleteFunc(w.names(v), func(name string) bool { return w.troubles[name] != nil && w.troubles[name].rejected })
}

func (w *worker) follow(v *state.View) {
	events, complete := w.store.Feed.Between(w.followed, v.Revision())
	if w.followed = v.Revision(); !complete {
		w.swept = time.Time{}
	}
	for _, e := range events {
		if name, ok := strings.CutPrefix(e.Path, w.Mount); ok && e.Namespace == w.namespace && w.covers(name) {
			w.changed.add(name)
		}
	}
}

func (w *worker) retryDue(now time.Time) {
	behind, monotonic := int64(0), time.Now()
	for name, t := range w.troubles {
		if t.behind {
			behind++
		}
		if (t.failed || t.unsettled != 0 && t.unsettled <= now.Unix()) && t.pause.Ready(monotonic) && !w.busy[name] {
			if t.rejected {
				w.rejected.add(name)
			} else {
				w.retry.add(name)
			}
		}
	}
	w.behind.Store(behind)
}

// permissions changes with policies, groups, mounts, required approvals, break-glass orders and the
// author. It needs no keys.
func (c *scope) permissions() string {
	parts := []any{c.stopped, c.tx.View.Marks(), c.tx.View.RootMarks(), c.tx.View.RevisionOf(required.Fence)}
	for _, author := range c.authors {
		parts = append(parts, author.Record, author.Policies, author.Home(c.tx).View.Marks())
		if author.Entity != nil {
			parts = append(parts, author.Entity.Records)
		}
	}
	return fmt.Sprint(parts)
}

func (c *scope) finishCheck() error {
	c.Checked, c.Repair = c.now.Unix(), false
	return c.save(c.tx)
}

// finishRemoval deletes the sync once it has no copies.
func (c *scope) finishRemoval() error {
	for range copies.OfSync(c.tx.View, c.Name) {
		return nil
	}
	c.tx.Delete(copies.SyncsPrefix + c.Name)
	if c.consent != nil {
		c.tx.Delete(takeOversPrefix + c.Name)
	}
	return nil
}
