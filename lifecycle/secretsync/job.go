package secretsync

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/core/copies"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// looks is the pause between two looks for changed settings.
	looks = 250 * time.Millisecond
	alarm = "sync"
	// alarmAfter is how long copies may be behind without an alarm.
	alarmAfter = time.Minute
)

// supervised is a sync as the job last read it.
type supervised struct {
	revision uint64
	// worker and stop are nil while the sync is halted.
	worker *worker
	stop   context.CancelFunc
}

// supervisor gives each sync its own worker, so that no destination delays another.
type supervisor struct {
	*Store
	syncs   map[state.Key]supervised
	workers sync.WaitGroup
}

func (s *Store) run(ctx context.Context, _ uint64) error {
	ctx, cancel := context.WithCancel(ctx)
	j := &supervisor{Store: s}
	defer func() {
		cancel()
		j.workers.Wait()
		s.behind.Store(0)
		s.Host.Node().Alarm(alarm, "")
	}()
	for healthy, raised := time.Now(), ""; ; {
		text := ""
		if behind := j.look(ctx); behind == 0 {
			healthy = time.Now()
		} else if time.Since(healthy) >= alarmAfter {
			text = "synced copies are not current; run 'conclave sync show' in each namespace that has syncs"
		}
		if text != raised {
			raised = text
			s.Host.Node().Alarm(alarm, text)
		}
		if !sleep.For(ctx, looks) {
			return nil
		}
	}
}

// look starts and stops workers, and returns the number of secrets with a copy that is behind.
func (j *supervisor) look(ctx context.Context) (behind int64) {
	found := map[state.Key]supervised{}
	_ = domain.Read(j.Host, func(root *state.View) error { // a sealed node has no workers
		for in := range root.Namespaces() {
			for path := range in.Scan(copies.SyncsPrefix, "") {
				found[in.Key(path)] = j.supervise(ctx, in, path)
			}
		}
		return nil
	})
	for key, before := range j.syncs {
		switch {
		case before.worker == nil:
		case before.worker != found[key].worker:
			before.stop()
		default:
			behind += before.worker.behind.Load()
		}
	}
	j.syncs = found
	j.behind.Store(behind)
	return behind
}

func (j *supervisor) supervise(ctx context.Context, in *state.View, path string) supervised {
	before, now := j.syncs[in.Key(path)], supervised{revision: in.RevisionOf(path)}
	if before.revision == now.revision {
		return before
	}
	y, err := load(in.Begin(false), strings.TrimPrefix(path, copies.SyncsPrefix))
	switch {
	case err != nil:
	case before.worker != nil && before.worker.Generation == y.Generation:
		now.worker, now.stop = before.worker, before.stop
	case y.Removal != nil || haltOf(y.SyncRecord) == "":
		if now.worker, err = j.newWorker(in, y); err == nil {
			ctx, now.stop = context.WithCancel(ctx)
			j.workers.Go(func() { now.worker.run(ctx) })
		}
	}
	if err != nil {
		j.Host.Logger().Error("cannot start a sync", "cause", fault.Detail(err))
	}
	return now
}
