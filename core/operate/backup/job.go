package backup

import (
	"context"
	"time"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// retry is how long a failure lasts before the next attempt, at most.
const retry = time.Minute

func pause(ctx context.Context) bool { return sleep.About(ctx, time.Second) }

// settings identify what an attempt was begun for.
type settings struct {
	scheduled  bool
	generation uint64
	shares     uint32
}

func (r *record) settings() settings {
	return settings{r.Schedule != nil, r.Generation, r.shares.Generation}
}

var errSuperseded = fault.New(fault.Unavailable, "the snapshot schedule or the key shares changed during the snapshot")

// follow saves and deletes snapshots while this node leads.
func (s *Store) follow(ctx context.Context, term uint64) error {
	defer s.fail(0, nil)
	var next time.Time
	var tried settings
	failed := false
	for pause(ctx) {
		r, err := s.look()
		if err != nil {
			return err
		}
		if r == nil {
			continue
		}
		if r.Schedule == nil {
			if failed {
				s.fail(r.Generation, nil)
			}
			failed = false
			continue
		}
		now := s.host.Node().Now()
		due, pruned := isDue(r, now), s.pruned.Swap(false)
		if waiting := now.Before(next) && next.Sub(now) <= retry; r.settings() == tried && waiting && !pruned && (failed || !due) {
			continue
		}
		failed = !s.pass(ctx, term, r, due)
		tried, next = r.settings(), s.host.Node().Now().Add(min(interval(r.Schedule), retry))
	}
	return nil
}

// pass saves a snapshot if one is due, deletes the surplus ones, and reports whether both
// succeeded.
func (s *Store) pass(ctx context.Context, term uint64, r *record, due bool) bool {
	report := func(err error) {
		if ctx.Err() == nil && err != errSuperseded && err != errNone {
			s.fail(r.Generation, err)
		}
	}
	if due {
		if err := s.saveShared(ctx, term); err != nil {
			report(err)
			_ = s.clear(ctx) // the disk may be full of unfinished snapshots
			return false
		}
	}
	err := s.clear(ctx)
	report(err)
	return err == nil
}

// whileCurrent calls do, and cancels it when the schedule or the key shares are no longer those of
// r. It then returns errSuperseded, unless do has succeeded.
func (s *Store) whileCurrent(ctx context.Context, r *record, do func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for pause(ctx) {
			if now, _ := s.look(); now != nil && now.settings() != r.settings() {
				cancel(errSuperseded)
			}
		}
	}()
	err := do(ctx)
	cancel(nil)
	<-watched
	if err != nil && context.Cause(ctx) == errSuperseded {
		return errSuperseded
	}
	return err
}

// change commits a change of the record.
func (s *Store) change(ctx context.Context, do func(r *record) error) error {
	_, err := domain.Change(ctx, s.host, func(tx *state.Tx) error {
		r, err := load(tx)
		if err == nil {
			err = do(r)
		}
		if err != nil {
			return err
		}
		return state.Write(tx, recordPath, r.BackupRecord, 0)
	})
	return err
}

// directory returns the one value that stands for a path on this node.
func (s *Store) directory(path string) *directory {
	d, _ := s.directories.LoadOrStore(path, newDirectory(path))
	return d.(*directory)
}
