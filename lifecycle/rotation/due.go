package rotation

import (
	"context"
	"maps"
	"strconv"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/credential/intent"
	"github.com/conclave-secrets/conclave/core/credential/password"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// atOnce is how much of a mount is done before it is the turn of the others.
	atOnce = 100
	// restTime is how long a failed task waits for its next attempt.
	restTime = 30 * time.Second
)

// disconnect closes what engines have opened for changes that this node makes no more.
func (s *Store) disconnect() {
	for _, e := range s.mounts.Engines {
		if e.External.Disconnect != nil {
			e.External.Disconnect()
		}
	}
}

// task is something that is due in a mount.
type task struct {
	namespace string
	mount     *mount.Mount
	at        time.Time
	what      string
}

// key names a task for its next attempt.
func (t *task) key() string { return t.mount.Prefix + t.what }

func (s *Store) run(ctx context.Context, _ uint64) error {
	failed := map[string]time.Time{}
	dates := dateCheck{Store: s, checked: map[string]bool{}}
	for sleep.About(ctx, time.Second) {
		dates.run(ctx, failed)
		maps.DeleteFunc(failed, func(_ string, until time.Time) bool { return !time.Now().Before(until) })
		begun := map[string]int{} // by namespace
		for _, t := range s.due(failed) {
			if ctx.Err() != nil {
				break
			}
			committed, err := s.commit(ctx, func(tx *state.Tx, answers *engine.Answers) error { return s.performDue(ctx, tx, &t, answers) })
			if _, busy := err.(*intent.Pending); busy { // its last change is not settled yet
				failed[t.key()] = time.Now().Add(intent.Patience)
			} else if err == engine.ErrPostponed {
				failed[t.key()] = time.Now().Add(restTime)
			} else if err != nil {
				failed[t.key()] = time.Now().Add(restTime)
				s.host.Logger().Warn("a scheduled rotation failed", "again_in", restTime.String(), "cause", fault.Detail(err))
			}
			if committed {
				begun[t.namespace]++
			}
		}
		for namespace, n := range begun {
			if err := s.host.NoteIn(namespace, "jobs/rotations", audit.Field{Name: "begun", Value: strconv.Itoa(n)}); err != nil {
				return err
			}
		}
	}
	return nil
}

// due finds what is due in all mounts, but for what has failed and rests. It looks at one record of
// those where nothing is.
func (s *Store) due(failed map[string]time.Time) (found []task) {
	done, err := s.host.Use()
	if err != nil {
		return nil
	}
	defer done()
	v, err := s.host.View()
	if err != nil {
		return nil
	}
	now := s.host.Node().Now()
	for in := range v.Namespaces() {
		table, err := s.mounts.Table(in)
		if err != nil {
			continue
		}
		for _, m := range table.ByPath {
			if m.Engine.Due == nil || in.OnHold(m.Prefix, "") && m.Authority() == nil { // a CA keeps its CRLs valid
				continue
			}
			before := len(found)
			for at, what := range engine.Planned(in.Begin(false).Below(m.Prefix), now) {
				t := task{namespace: in.Namespace(), mount: m, at: at, what: what}
				if time.Now().Before(failed[t.key()]) {
					continue
				}
				if found = append(found, t); len(found)-before == atOnce {
					break
				}
			}
		}
	}
	return found
}

// commit lets an engine say what changes, and commits it. The answers that the engine needs first
// are found while nothing is held.
func (s *Store) commit(ctx context.Context, do func(*state.Tx, *engine.Answers) error) (committed bool, err error) {
	defer func() { // an engine that panics would otherwise end one leader after the other
		if p := recover(); p != nil {
			err = fault.Caught(p)
		}
	}()
	answers := new(engine.Answers)
	for range 10 {
		committed, err = s.intents.Commit(ctx, func(tx *state.Tx) error {
			guard.Rotation.Exempt(tx)
			return do(tx, answers)
		})
		pending, asks := err.(*engine.Pending)
		if !asks {
			break
		}
		pending.Do(ctx)
	}
	return committed, domain.IgnoreTransient(err)
}

// performDue buffers what the engine changes for a task.
func (s *Store) performDue(ctx context.Context, tx *state.Tx, t *task, answers *engine.Answers) error {
	v, open := tx.View.In(t.namespace)
	if !open {
		return nil
	}
	tx, now := tx.In(v), s.host.Node().Now()
	tx.Guard(mount.TablePath)
	if !s.mounts.Has(v, t.mount.Prefix) {
		return nil
	}
	call := &engine.Call{
		Path: t.what, Now: now, Options: t.mount.Options, Tx: tx.Below(t.mount.Prefix), Answers: answers,
		Passwords: password.For(tx, s.mounts, t.mount, t.what, false),
	}
	if planned, err := engine.IsPlanned(call.Tx, t.at, t.what); err != nil || !planned { // somebody else has done it
		return err
	}
	engine.Unplan(call.Tx, t.at, t.what)
	if err := t.mount.Engine.Due(ctx, call); err != nil || call.Intent == nil {
		return err
	}
	backup := call.Intent.Backup || call.Intent.BackupIfScheduled && s.intents.CanBackUp(tx)
	return s.intents.Begin(tx, now, t.mount.Prefix, &peerv1.IntentRecord{Intent: intent.ToPeer(call.Intent), Backup: backup})
}
