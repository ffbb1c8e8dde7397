// Package custody knows where the copies of an engine's keys are. It tells an engine when a
// snapshot or the follower cluster holds a new key, and signs a receipt that names the copies when
// a key is destroyed. See docs/internals/design/certificates.md#key-backups.
package custody

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/operate/authority"
	"github.com/conclave-secrets/conclave/core/operate/backup"
	"github.com/conclave-secrets/conclave/core/operate/replication"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// name is that of the job and of its alarm.
const name = "unsaved-keys"

const (
	// The pause between two snapshots doubles while keys keep coming, so that an application with a
	// key for each customer does not cause a snapshot for each.
	shortestPause, longestPause = time.Second, 5 * time.Minute
	// patience is how long a key that is not urgent waits before the alarm.
	patience = 15 * time.Minute
)

// Store is the domain. All fields are required.
type Store struct {
	Host        domain.Host
	Mounts      *mount.Router
	Backups     *backup.Store
	Replication *replication.Store
	Authority   *authority.Store
}

// Domain has the leader's job.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Jobs: []cluster.Job{{Name: name, Run: s.run}}}
}

// waiter is a record of engine.AwaitBackup.
type waiter struct {
	namespace string
	mount     *mount.Mount
	what      string
	position  uint64
}

// survey is what waits in one state.
type survey struct {
	// held are some of the waiters that a backup holds.
	held []waiter
	// unsaved counts the others, urgent those of them that are urgent, and oldest is the earliest
	// position among them.
	unsaved, urgent int
	oldest          uint64
	// newest is the latest position of any waiter, and position that of the state.
	newest, position uint64
	scheduled        bool
}

// progress is what a leader knows in its term. The next leader saves another snapshot instead.
type progress struct {
	// saved is a position that a complete snapshot holds, and wanted one that it should hold.
	saved, wanted atomic.Uint64
	saving        atomic.Bool
	began         time.Time
	pause         time.Duration
	// oldest has been the oldest waiter since oldestSince.
	oldest      uint64
	oldestSince time.Time
}

func (s *Store) run(ctx context.Context, _ uint64) error {
	defer s.Host.Node().Alarm(name, "")
	var saves sync.WaitGroup
	defer saves.Wait()
	p := new(progress)
	for sleep.About(ctx, time.Second) {
		found, err := s.survey(p.saved.Load())
		if err == nil {
			s.Host.Node().Alarm(name, p.alarm(&found))
			if p.snapshotDue(&found) {
				saves.Go(func() { s.save(ctx, p, found.position) })
			}
			err = s.release(ctx, found.held)
		}
		if domain.IgnoreTransient(err) != nil && ctx.Err() == nil {
			s.Host.Logger().Warn("cannot record that new keys are backed up; retrying", "cause", fault.Detail(err))
		}
	}
	return nil
}

func (s *Store) survey(saved uint64) (found survey, err error) {
	err = domain.Read(s.Host, func(root *state.View) error {
		found.position = root.Position()
		safe := sync.OnceValues(func() (uint64, error) { return s.safePosition(root.Begin(false), saved, &found) })
		for in := range root.Namespaces() {
			table, err := s.Mounts.Table(in)
			if err != nil {
				continue
			}
			for _, m := range table.ByPath {
				if m.Engine.BackedUp == nil {
					continue
				}
				for what, urgent := range engine.Awaiting(in.Begin(false).Below(m.Prefix)) {
					position, err := safe()
					if err != nil {
						return err
					}
					found.add(waiter{in.Namespace(), m, what, in.PositionOf(m.Prefix + engine.AwaitPrefix + what)}, urgent, position)
				}
			}
		}
		return nil
	})
	return found, err
}

// safePosition returns up to where nothing has to wait.
func (s *Store) safePosition(tx *state.Tx, saved uint64, found *survey) (uint64, error) {
	err := s.Backups.Ready(tx)
	if err != nil && !fault.Is(err, fault.Precondition) {
		return 0, err
	}
	found.scheduled = err == nil
	follower, replicated, err := s.Replication.Follower(tx)
	if !found.scheduled && follower == "" {
		return found.position, err
	}
	return max(saved, replicated), err
}

func (f *survey) add(w waiter, urgent bool, safe uint64) {
	if f.newest = max(f.newest, w.position); w.position <= safe {
		if len(f.held) < state.Piece {
			f.held = append(f.held, w)
		}
		return
	}
	if f.unsaved++; f.oldest == 0 || w.position < f.oldest {
		f.oldest = w.position
	}
	if urgent {
		f.urgent++
	}
}

func (p *progress) alarm(found *survey) string {
	const advice = "; see 'conclave operator snapshot schedule show' and 'conclave operator dr status'"
	if found.oldest != p.oldest {
		p.oldest, p.oldestSince = found.oldest, time.Now()
	}
	switch {
	case found.urgent > 0:
		return fmt.Sprintf("no snapshot or follower cluster holds %d key version(s) that are in use, so a disaster now would lose what they encrypt", found.urgent) + advice
	case found.unsaved > 0 && time.Since(p.oldestSince) > patience:
		return fmt.Sprintf("no snapshot or follower cluster holds %d change(s) of keys, and scheduled key rotations wait for that", found.unsaved) + advice
	}
	return ""
}

// snapshotDue reports whether to begin a snapshot now. One is also saved for keys that the follower
// already holds.
func (p *progress) snapshotDue(found *survey) bool {
	if found.scheduled {
		p.wanted.Store(max(p.wanted.Load(), found.newest))
	}
	since := time.Since(p.began)
	if p.saving.Load() || p.wanted.Load() <= p.saved.Load() || since < p.pause && (found.urgent == 0 || since < 10*time.Second) {
		return false
	}
	if p.pause = min(2*p.pause, longestPause); since > 2*p.pause {
		p.pause = shortestPause
	}
	p.began = time.Now()
	p.saving.Store(true)
	return true
}

func (s *Store) save(ctx context.Context, p *progress, position uint64) {
	defer p.saving.Store(false)
	switch err := s.Backups.Save(ctx); {
	case err == nil:
		p.saved.Store(position)
	case fault.Is(err, fault.NotFound): // the schedule was deleted
		p.wanted.Store(0)
	case ctx.Err() == nil:
		s.Host.Logger().Warn("the snapshot for new keys failed; retrying", "cause", fault.Detail(err))
	}
}

// release tells the engines, in one transaction.
func (s *Store) release(ctx context.Context, held []waiter) error {
	if len(held) == 0 {
		return nil
	}
	_, err := domain.Change(ctx, s.Host, func(root *state.Tx) error {
		guard.Bookkeeping.Exempt(root)
		for _, w := range held {
			v, open := root.View.In(w.namespace)
			record := w.mount.Prefix + engine.AwaitPrefix + w.what
			if !open || v.PositionOf(record) != w.position || !s.Mounts.Has(v, w.mount.Prefix) {
				continue
			}
			tx := root.In(v)
			tx.Guard(mount.TablePath)
			tx.Guard(record)
			tx.Delete(record)
			call := &engine.Call{Path: w.what, Now: s.Host.Node().Now(), Options: w.mount.Options, Tx: tx.Below(w.mount.Prefix)}
			if err := w.mount.Engine.BackedUp(call); err != nil { // a damaged key must not hold up the others
				s.Host.Logger().Warn("cannot activate a key version that is backed up", "cause", fault.Detail(err))
			}
		}
		return nil
	})
	return err
}
