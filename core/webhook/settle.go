package webhook

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// While a webhook is down, its events are safe for gracePeriod. Of the older events,
	// maxWaiting are kept. No event is dropped for a webhook that accepts requests.
	maxWaiting  = 1000
	gracePeriod = time.Hour
	// lifetime is how long an event that keeps failing is retried.
	lifetime = 3 * 24 * time.Hour
)

// settle removes accepted events. It retries until that is committed, or they would be sent again.
func (s *Store) settle(ctx context.Context, to state.Key, accepted []string) {
	for len(accepted) > 0 {
		err := s.change(ctx, to, func(tx *state.Tx, r *peerv1.WebhookRecord) error {
			for _, at := range accepted {
				tx.Delete(at)
			}
			if !r.Lossy {
				return nil
			}
			r.Lossy = false
			return state.Write(tx, to.Path, r, 0)
		})
		if err == nil {
			s.delivered.Add(int64(len(accepted)))
			return
		}
		s.warn("cannot remove delivered webhook events yet", err)
		if !sleep.For(ctx, time.Second) {
			return
		}
	}
}

// disable stops the delivery to a receiver that responded with 410, until the webhook is written or
// passes a test.
func (s *Store) disable(ctx context.Context, failed *round) {
	disabled := false
	err := s.change(ctx, failed.to, func(tx *state.Tx, r *peerv1.WebhookRecord) error {
		if disabled = r.Id == failed.id && r.Webhook.Url == failed.url; !disabled {
			return nil
		}
		r.Gone = true
		return state.Write(tx, failed.to.Path, r, 0)
	})
	if err != nil {
		s.warn("cannot disable a webhook yet", err)
	} else if disabled {
		s.report(failed.to, nil, "disabled", "410 Gone")
	}
}

// change commits a change of what belongs to a webhook. It does nothing if the webhook is gone, or
// its namespace is sealed.
func (s *Store) change(ctx context.Context, to state.Key, do func(tx *state.Tx, r *peerv1.WebhookRecord) error) error {
	_, err := domain.ChangeIn(ctx, s.host, to.Namespace, func(tx *state.Tx) error {
		r, err := load(tx, nameOf(to))
		if err != nil || r.Webhook == nil {
			return err
		}
		return do(tx, r)
	})
	return err
}

// trim drops the excess events of a webhook that is down or paused, routine events first.
func (s *Store) trim(ctx context.Context, to state.Key) {
	s.mu.Lock()
	down := s.laneOf(to).failures >= patience
	s.mu.Unlock()
	now := s.host.Node().Now()
	s.lose(ctx, to, "dropped", func(tx *state.Tx, r *peerv1.WebhookRecord) []string {
		if !down && !paused(r) || tx.View.Count(eventsOf(to.Path, r)) <= maxWaiting {
			return nil
		}
		var routine, normal, urgent []string
		for at := range olderThan(tx, to, r, now, gracePeriod) {
			switch {
			case strings.HasSuffix(at, routineMark):
				routine = append(routine, at)
			case isUrgent(at):
				urgent = append(urgent, at)
			default:
				normal = append(normal, at)
			}
			if len(routine) == maxWaiting+state.Piece {
				break
			}
		}
		old := slices.Concat(routine, normal, urgent)
		lost := old[:min(max(len(old)-maxWaiting, 0), state.Piece)]
		r.Dropped += uint64(len(lost))
		return lost
	})
}

// olderThan yields the events that have been pending for at least some time.
func olderThan(tx *state.Tx, to state.Key, r *peerv1.WebhookRecord, now time.Time, age time.Duration) iter.Seq[string] {
	return func(yield func(string) bool) {
		for at := range eventsIn(tx.View, to, r) {
			if old := ageOf(tx, at, state.VerifiedSince(tx.View, at, now)) >= age; old && !yield(at) || !old && !isUrgent(at) {
				return
			}
		}
	}
}

// giveUp removes expired events after one has failed again. A webhook that was suspended or sealed
// for days gets several attempts first.
func (s *Store) giveUp(ctx context.Context, to state.Key, failed string) {
	s.mu.Lock()
	l := s.laneOf(to)
	down, rejected := l.failures >= patience, l.rests[failed].Failures >= patience
	s.mu.Unlock()
	if !down && !rejected {
		return
	}
	now := s.host.Node().Now()
	s.lose(ctx, to, "given_up", func(tx *state.Tx, r *peerv1.WebhookRecord) (lost []string) {
		for at := range olderThan(tx, to, r, now, lifetime) {
			if down || at == failed {
				lost = append(lost, at)
			}
			if len(lost) == state.Piece {
				break
			}
		}
		r.GivenUp += uint64(len(lost))
		return lost
	})
}

// lose removes undelivered events and lists them in the audit log, until choose returns none.
func (s *Store) lose(ctx context.Context, to state.Key, why string, choose func(tx *state.Tx, r *peerv1.WebhookRecord) []string) {
	for ctx.Err() == nil {
		var lost, names []string
		err := s.change(ctx, to, func(tx *state.Tx, r *peerv1.WebhookRecord) error {
			lost, names = choose(tx, r), nil
			if len(lost) == 0 {
				return nil
			}
			for _, at := range lost {
				e, err := state.Read(tx, at, new(peerv1.WebhookEvent))
				if err != nil {
					return err
				}
				names = append(names, e.Type+" "+e.Id)
				tx.Delete(at)
			}
			r.Lossy = true
			return state.Write(tx, to.Path, r, 0)
		})
		if err != nil {
			s.warn("cannot remove undeliverable webhook events", err)
		}
		if err != nil || len(lost) == 0 {
			return
		}
		s.lost.Add(int64(len(lost)))
		s.report(to, lost, why, strings.Join(names, ", "))
	}
}

// report writes an audit record about a webhook that misses events. An alarm follows, until the
// webhook accepts an event.
func (s *Store) report(to state.Key, lost []string, what, detail string) {
	s.mu.Lock()
	l := s.laneOf(to)
	l.lossy = true
	for _, at := range lost {
		delete(l.rests, at)
	}
	s.mu.Unlock()
	fields := []audit.Field{{Name: "webhook", Value: nameOf(to)}, {Name: what, Value: detail}}
	_ = s.host.NoteIn(to.Namespace, "jobs/webhooks", fields...) // a log that fails stops the node
}

// watch forgets webhooks that were deleted, and raises alarms for those that have lost events or
// are late.
func (s *Store) watch() {
	s.open(func(root *state.View) {
		s.mu.Lock()
		defer s.mu.Unlock()
		lossy := 0
		for to, l := range s.lanes {
			if in, open := root.In(to.Namespace); !l.busy && open && in.RevisionOf(to.Path) == 0 {
				delete(s.lanes, to)
			} else if l.lossy {
				lossy++
			}
		}
		text := ""
		if lossy > 0 {
			text = fmt.Sprintf("%d webhooks have lost events or were disabled by their receiver: run 'conclave webhook list' in each namespace for the cause; a successful 'conclave webhook test' clears the alarm", lossy)
		}
		s.host.Node().Alarm(alarm, text)
		s.host.Node().Alarm(lateAlarm, s.lateText(root))
	})
}
