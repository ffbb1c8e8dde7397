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
	"github.com/conclave-secrets/conclave/core/hold"
	"github.com/conclave-secrets/conclave/core/mount"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// looks is how often the leader looks for intents that nobody has announced to it, and soonest
	// the least time between two looks.
	looks   = 500 * time.Millisecond
	soonest = 10 * time.Millisecond
	alarm   = "changes-outside"
)

var recordKinds = engine.Declare(engine.RestoreNever, state.IntentsPrefix+"*")

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	return domain.Domain{Records: recordKinds, Jobs: []cluster.Job{{Name: "intents", Run: s.settleAll}}}
}

// settleAll settles what calls have left behind, those of former leaders included, until the term
// ends.
func (s *Store) settleAll(ctx context.Context, _ uint64) error {
	s.begin()
	defer s.host.Node().Alarm(alarm, "")
	var group sync.WaitGroup
	tick := time.NewTimer(sleep.Rounded(looks))
	defer tick.Stop()
	var settled atomic.Int64
	made := make(chan *done, atOnce*perWorker)
	confirming := make(chan struct{})
	go func() {
		defer close(confirming)
		s.confirmMany(ctx, made, &settled)
	}()
	defer func() {
		group.Wait()
		close(made)
		<-confirming
	}()
	for sleep.For(ctx, soonest) {
		if n := settled.Swap(0); n > 0 {
			if err := s.host.Note("jobs/intents", audit.Field{Name: "settled", Value: strconv.FormatInt(n, 10)}); err != nil {
				return err
			}
		}
		for of, claims := range s.due() {
			s.employ(&group, of, claims, func(c *Claim) {
				if change := s.try(ctx, of, c.at[0]); change != nil {
					made <- &done{c, change}
				} else {
					c.Drop()
				}
			})
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-tick.C:
			tick.Reset(sleep.Rounded(looks))
			s.watch()
		}
	}
	return nil
}

// begin forgets what a former term has left, and knows again what was put off before: a new leader
// does not try all of that at once.
func (s *Store) begin() {
	rests := map[state.Key]rest{}
	if done, err := s.host.Use(); err == nil {
		defer done()
		if v, err := s.host.View(); err == nil {
			for of := range mountsWithIntents(v, s.host.Node().Now()) {
				in, _ := v.In(of.Namespace)
				for path := range in.Scan(of.Path, "") {
					if r, err := state.Read(in.Begin(false), path, new(peerv1.IntentRecord)); err == nil && r.Failure != "" {
						rests[in.Key(path)] = rest{time.Now().Add(jittered(maxRest)), maxFailed}
					}
				}
			}
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rests, s.lanes = rests, lanes{}
	maps.DeleteFunc(s.fresh, func(at state.Key, _ committed) bool { return s.claims[at] == nil })
}

// mountsWithIntents yields where the intents of mounts are, as far as there are some.
func mountsWithIntents(root *state.View, now time.Time) func(yield func(state.Key) bool) {
	return func(yield func(state.Key) bool) {
		for of := range root.Overdue(now) {
			if strings.HasPrefix(of.Path, mount.Intents) && !yield(of) {
				return
			}
		}
	}
}

// employ has workers of a mount do something with each claim.
func (s *Store) employ(group *sync.WaitGroup, of state.Key, claims []*Claim, do func(*Claim)) {
	queue := make(chan *Claim, len(claims))
	for _, c := range claims {
		queue <- c
	}
	close(queue)
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.lanes.of(of)
	for range min(atOnce-l.workers, len(claims)) {
		l.workers++
		group.Go(func() {
			for c := range queue {
				do(c)
			}
			s.mu.Lock()
			defer s.mu.Unlock()
			l.workers--
		})
	}
}

// try makes one attempt, and returns what is to be confirmed, nil if the change is not made.
func (s *Store) try(ctx context.Context, of, at state.Key) (made *step) {
	if ctx.Err() != nil {
		return nil
	}
	made, err := s.attempt(ctx, at)
	s.mu.Lock()
	now, l, before := time.Now(), s.lanes.of(of), s.rests[at]
	failed := err != nil && err != errGone && ctx.Err() == nil && before.isOver(now)
	switch {
	case failed:
		s.rests[at] = l.fail(before, now)
	case err == nil || err == errGone:
		if before.isOver(now) { // otherwise the change is made once more
			delete(s.rests, at)
		}
		if err == nil && l.succeed() {
			s.release(of)
		}
	}
	after := s.rests[at]
	s.mu.Unlock()
	if failed {
		s.host.Logger().Warn("a change outside of the cluster is not made yet", "again_in", after.until.Sub(now).Round(time.Millisecond).String(), "cause", fault.Detail(err))
		if after.failed == maxFailed {
			s.putOff(ctx, at, err)
		}
	}
	if err != nil {
		return nil
	}
	return made
}

// release lets what has failed at a mount be tried again now, but for what was tried in vain while
// others succeeded.
func (s *Store) release(of state.Key) {
	for at, r := range s.rests {
		if at.Namespace == of.Namespace && strings.HasPrefix(at.Path, of.Path) && r.failed > 0 {
			s.rests[at] = rest{failed: r.failed}
		}
	}
}

// Retry tries everything again now that targets have not done. It is for the leader.
func (s *Store) Retry() {
	s.mu.Lock()
	defer s.mu.Unlock()
	for at, r := range s.rests {
		if r.failed > 0 {
			s.rests[at] = rest{failed: r.failed}
		}
	}
	for _, l := range s.lanes {
		l.until = time.Time{}
	}
}

// attempt makes the change of an intent. An engine that panics would otherwise end one leader after
// the other.
func (s *Store) attempt(ctx context.Context, at state.Key) (made *step, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fault.Caught(p)
		}
	}()
	return s.make(ctx, at, false)
}

func (s *Store) restFor(at state.Key, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rests[at] = rest{until: time.Now().Add(d)}
}

// putOff notes in an intent why its target does not make the change, for lists and for the next
// leader.
func (s *Store) putOff(ctx context.Context, at state.Key, cause error) {
	var lease string
	err := s.change(ctx, at, func(tx *state.Tx, r *peerv1.IntentRecord) error {
		lease, r.Failure = r.Ended, fault.From(cause).Msg
		return state.Write(tx, at.Path, r, 0)
	})
	if err == nil {
		_ = s.host.Note("jobs/intents", audit.Field{Name: "put_off", Value: lease}) // a log that fails ends the node
	}
}

// due claims the intents that nobody settles and whose rest is over, as many for each mount as it
// has room for.
func (s *Store) due() map[state.Key][]*Claim {
	done, err := s.host.Use()
	if err != nil {
		return nil
	}
	defer done()
	v, err := s.host.View()
	if err != nil || hold.Of(v) != nil {
		return nil
	}
	found, now := map[state.Key][]*Claim{}, time.Now()
	for of := range mountsWithIntents(v, s.host.Node().Now()) {
		in, _ := v.In(of.Namespace)
		for _, at := range s.next(in, of, now) {
			if c := s.Claim(at); c != nil {
				found[of] = append(found[of], c)
			}
		}
	}
	return found
}

// next are the changes of a mount to try now. While its target is down, that is the one that has
// failed the least: one that can never be made must not hide that the target is back.
func (s *Store) next(in *state.View, of state.Key, now time.Time) (found []state.Key) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.lanes.of(of)
	room, down := l.room(now), l.failures >= downAfter
	if room <= 0 {
		return nil
	}
	for path := range in.Scan(of.Path, "") {
		at := in.Key(path)
		r := s.rests[at]
		switch {
		case s.claims[at] != nil || !r.isOver(now) && (!down || r.failed == 0):
		case !down:
			found = append(found, at)
		case len(found) == 0 || r.failed < s.rests[found[0]].failed:
			found = []state.Key{at}
		}
		if !down && len(found) == room {
			break
		}
	}
	return found
}

// watch forgets the rests of intents that somebody else has settled, and raises an alarm for those
// that are put off. At a target that is down one change after the other fails, and none often
// enough for that, so all that wait for it count.
func (s *Store) watch() {
	v, err := s.host.View()
	if err != nil {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	waiting := 0
	for at, r := range s.rests {
		if in, open := v.In(at.Namespace); !open || in.RevisionOf(at.Path) == 0 {
			delete(s.rests, at)
		} else if r.failed >= maxFailed {
			waiting++
		}
	}
	for of, l := range s.lanes {
		if in, open := v.In(of.Namespace); open && l.failures >= maxFailed {
			waiting = max(waiting, in.Count(of.Path))
		}
	}
	text := ""
	if waiting > 0 {
		text = fmt.Sprintf("%d changes outside of the cluster, such as accounts to take back, fail again and again: 'conclave database health' tells which servers answer, 'conclave read sys/leases' lists the changes that are put off, with the cause, 'conclave write sys/leases/tidy' tries them now", waiting)
	}
	s.host.Node().Alarm(alarm, text)
}
