package replication

import (
	"bytes"
	"context"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const jobName = "replication"

const (
	// pullPause is how long a follower that is current waits before it asks again.
	pullPause = 100 * time.Millisecond
	// callPause is how often a cluster calls a partner that it does not hear from.
	callPause = time.Second
	// unpairedPause is how often a cluster without a partner looks at its record unasked.
	unpairedPause = 5 * time.Second
	// idleNote is how often a follower stores that it is still current while nothing changes.
	idleNote = 2 * time.Second
)

// run does the cluster's part in its pair, until the term ends.
func (s *Store) run(ctx context.Context, _ uint64) error {
	s.update(func(l *linkState) { *l = linkState{} })
	defer s.update(func(l *linkState) { *l = linkState{} }) // a sealed node keeps no paths
	defer s.host.Node().Alarm(jobName, "")
	defer s.host.Node().Alarm(pairingAlarm, "")
	defer s.host.Node().Alarm(coldWaitAlarm, "")
	l := &session{store: s}
	defer l.hangUp()
	for ctx.Err() == nil {
		round, end := context.WithCancel(ctx)
		s.mu.Lock()
		s.interrupt = end
		s.mu.Unlock()
		pause, err := s.step(round, l)
		if err == nil { // not before: a partner that greets may still refuse all else
			s.update(func(l *linkState) { l.problem = "" })
		} else {
			l.hangUp()
			if pause = callPause / 2; round.Err() == nil {
				s.noteProblem(err)
			}
		}
		s.raiseAlarm()
		sleep.For(round, pause)
		end()
	}
	return nil
}

func (s *Store) noteProblem(err error) {
	problem := explain(err)
	s.update(func(l *linkState) {
		if l.problem == "" {
			s.host.Logger().Warn("the link to the other cluster is failing", "cause", fault.Detail(err))
		}
		l.problem = problem
	})
}

// step does what is next, and returns how long to wait after it.
func (s *Store) step(ctx context.Context, l *session) (pause time.Duration, err error) {
	var r *peerv1.PairRecord
	var waiting string
	var frozen bool
	err = s.read(func(v *state.View, now *peerv1.PairRecord) error {
		r = now
		waiting, _ = firstInInbox(v)
		_, frozen = v.Open(state.OpenFrozen)
		return nil
	})
	link := s.update(nil)
	switch {
	case fault.Is(err, fault.Sealed):
		return callPause, nil
	case err != nil:
		return 0, err
	case frozen:
		return 0, s.thaw(ctx)
	case r.Arriving != nil && r.NextKeys != nil:
		return 0, s.install(ctx, r.NextKeys)
	case r.Arriving != nil:
		return 0, s.applyNext(ctx)
	case promotable(r):
		return 0, s.promote(ctx)
	case waiting != "" && (r.Role != follower || r.Cursor == nil):
		return 0, s.emptyInbox(ctx)
	case len(r.PartnerKey) == 0:
		l.hangUp()
		return sleep.Rounded(unpairedPause), nil
	case leads(r.Role) && !s.isStamped(s.host.State()):
		return 0, s.stamp(ctx)
	case state.InColdWait(s.host.State()):
		return 0, s.askFollower(ctx, l, r.Partner)
	case r.Role == follower:
		return s.pull(ctx, l, r)
	case r.Role == fenced && !link.compared:
		return 0, s.compare(ctx, l)
	case r.Untold || time.Since(link.heard) > callPause:
		// A primary calls too: that is how one that returns learns of a promotion at once.
		_, err = l.ask(ctx, new(peerv1.LinkRequest))
	}
	return callPause / 4, err
}

// pull gets a page from the primary and stores it.
func (s *Store) pull(ctx context.Context, l *session, r *peerv1.PairRecord) (pause time.Duration, err error) {
	in := &peerv1.PullRequest{Cursor: r.Cursor, Reached: r.Reached, KeysSum: r.KeysSum, MaxBytes: pageBytes}
	if r.MaxRate != 0 {
		in.MaxBytes = uint32(min(r.MaxRate, pageBytes))
	}
	// The page will have all that was acknowledged before now. No clock of the primary is needed.
	began, asked, before := time.Now(), s.host.Node().Now(), s.update(nil).received
	out, err := l.ask(ctx, &peerv1.LinkRequest{Pull: in})
	if err != nil {
		return 0, err
	}
	page := out.Page
	switch {
	case out.Standing.GetPromoted() < r.Promoted:
		return 0, fault.New(fault.Precondition, "the other cluster is not aware of the last promotion")
	case page.GetNewKeys():
		return 0, s.takeKeys(ctx, l)
	case page.GetCursor() == nil:
		return 0, errMessage
	case page.Mark != nil:
		page.Mark.AsOf = asked.UnixMilli()
		if !r.Promote {
			pause = pullPause
		}
	}
	if r.MaxRate != 0 {
		pause = max(pause, time.Duration(float64(s.update(nil).received-before)/float64(r.MaxRate)*float64(time.Second)))
	}
	if !isNews(r, page) {
		return pause, nil
	}
	if err := s.store(ctx, r, page); err != nil {
		return 0, err
	}
	if page.Mark != nil && (page.Restart || r.Cursor.GetCopying()) {
		err = s.host.Note("dr/copied", audit.Field{Name: "partner", Value: r.Partner})
	}
	return pause - time.Since(began), err
}

// isNews reports whether a page is worth an entry of the log.
func isNews(r *peerv1.PairRecord, page *peerv1.PullPage) bool {
	return len(page.Changes) > 0 || page.Covers || page.Mark == nil || r.Promote || page.Mark.Shred != r.Shred ||
		page.Mark.AsOf-r.CurrentAsOf >= idleNote.Milliseconds()
}

// session is the job's link to the partner, which is dialled when it is needed.
type session struct {
	store *Store
	conn  *conn
	// key is this cluster's on the link.
	key  []byte
	used time.Time
}

func (l *session) hangUp() {
	l.conn.close()
	l.conn = nil
}

// ask sends a request, and acts on what the partner says of itself before it returns the answer.
func (l *session) ask(ctx context.Context, in *peerv1.LinkRequest) (*peerv1.LinkResponse, error) {
	r, mine, err := l.store.record()
	if err != nil {
		return nil, err
	}
	if len(r.PartnerKey) == 0 {
		return nil, errOvertaken
	}
	if l.conn == nil || !bytes.Equal(l.key, r.Key) || time.Since(l.used) > silence/2 { // the other side ends idle links
		l.hangUp()
		c, first, err := l.store.dial(ctx, r.Key, r.PartnerKey, r.PartnerAddresses, &peerv1.LinkRequest{Standing: mine})
		if err != nil {
			return nil, err
		}
		l.conn, l.key = c, r.Key
		if len(first.Standing.GetAddresses()) == 0 { // it greets this cluster like any other
			return nil, errUnpaired
		}
		if err := l.store.meet(ctx, r.PartnerKey, first.Standing); err != nil {
			return nil, err
		}
	}
	in.Standing, l.conn.received = mine, 0
	out, err := l.conn.ask(ctx, in)
	if err != nil {
		return nil, err
	}
	l.used = time.Now()
	l.store.update(func(link *linkState) { link.received += uint64(l.conn.received) })
	return out, l.store.meet(ctx, r.PartnerKey, out.Standing)
}
