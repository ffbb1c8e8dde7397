package webhook

import (
	"context"
	"fmt"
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
	// maxWaiting is how many events wait for a webhook. The oldest make room for new ones.
	maxWaiting = 1000
	// lifetime is how long a webhook is given to take an event.
	lifetime = 3 * 24 * time.Hour
)

// settle removes an event that was taken. It goes on until that is committed, or the event would be
// sent again.
func (s *Store) settle(ctx context.Context, d *delivery) {
	for {
		err := s.change(ctx, d.to, func(tx *state.Tx, r *peerv1.WebhookRecord) error {
			if _, there, err := tx.Get(d.at); err != nil || !there {
				return err
			}
			tx.Delete(d.at)
			if !r.Lossy {
				return nil
			}
			r.Lossy = false
			return state.Write(tx, d.to.Path, r, 0)
		})
		if err == nil {
			s.delivered.Add(1)
			return
		}
		s.warn("cannot remove a delivered webhook event yet", err)
		if !sleep.For(ctx, time.Second) {
			return
		}
	}
}

// change commits a change of what belongs to a webhook. It does nothing if the webhook is gone, or
// its namespace is sealed.
func (s *Store) change(ctx context.Context, to state.Key, do func(tx *state.Tx, r *peerv1.WebhookRecord) error) error {
	_, err := domain.ChangeIn(ctx, s.host, to.Namespace, func(tx *state.Tx) error {
		r, err := load(tx, strings.TrimPrefix(to.Path, prefix))
		if err != nil || r.Webhook == nil {
			return err
		}
		return do(tx, r)
	})
	return err
}

// crowded returns the webhooks for which too many events wait.
func (s *Store) crowded() (found []state.Key) {
	s.open(func(root *state.View) {
		for in := range root.Namespaces() {
			for name := range waiting(in) {
				if in.Count(eventsPrefix+name+"/") > maxWaiting {
					found = append(found, in.Key(prefix+name))
				}
			}
		}
	})
	return found
}

// drop makes room for new events.
func (s *Store) drop(ctx context.Context, to state.Key) {
	s.lose(ctx, to, "dropped", func(tx *state.Tx, r *peerv1.WebhookRecord) []string {
		all := slices.Collect(eventsIn(tx.View, to, r))
		lost := all[:min(max(len(all)-maxWaiting, 0), state.Piece)]
		r.Dropped += uint64(len(lost))
		return lost
	})
}

// giveUp removes what a webhook has not taken for too long, after an event has failed again. One
// that was down for days, or sealed, has a few attempts before that.
func (s *Store) giveUp(ctx context.Context, d *delivery) {
	if !s.hopeless(d) {
		return
	}
	now := s.host.Node().Now()
	s.lose(ctx, d.to, "given_up", func(tx *state.Tx, r *peerv1.WebhookRecord) (lost []string) {
		for at := range eventsIn(tx.View, d.to, r) {
			e, err := state.Read(tx, at, new(peerv1.WebhookEvent))
			if err != nil || now.Sub(time.Unix(e.Created-tx.Older(at), 0)) < lifetime || len(lost) == state.Piece {
				break
			}
			lost = append(lost, at)
		}
		r.GivenUp += uint64(len(lost))
		return lost
	})
}

func (s *Store) hopeless(d *delivery) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.lanes[d.to]
	return max(l.failures, l.rests[d.at].Failures) >= patience
}

// lose removes events that a webhook has not taken, and puts them on record. Until it takes one,
// operators have an alarm.
func (s *Store) lose(ctx context.Context, to state.Key, why string, choose func(tx *state.Tx, r *peerv1.WebhookRecord) []string) {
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
		return
	}
	if len(lost) == 0 {
		return
	}
	s.mu.Lock()
	l := s.laneOf(to)
	l.lossy = true
	for _, at := range lost {
		delete(l.rests, at)
	}
	s.mu.Unlock()
	fields := []audit.Field{{Name: "webhook", Value: strings.TrimPrefix(to.Path, prefix)}, {Name: why, Value: strings.Join(names, ", ")}}
	if to.Namespace != "" {
		fields = append(fields, audit.Field{Name: "namespace_id", Value: to.Namespace})
	}
	_ = s.host.Note("jobs/webhooks", fields...) // a log that fails ends the node
}

// watch forgets webhooks that were deleted, and raises an alarm for those that have lost events.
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
			text = fmt.Sprintf("events were lost because %d webhooks did not accept them: run 'conclave webhook list' in each namespace for the cause; a successful 'conclave webhook test' clears the alarm", lossy)
		}
		s.host.Node().Alarm(alarm, text)
	})
}
