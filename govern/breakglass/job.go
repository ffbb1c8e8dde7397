package breakglass

import (
	"context"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// looks is the pause between two looks at the orders that wait for something.
	looks = 500 * time.Millisecond
	// retry is the pause after a step has failed.
	retry = 2 * time.Second
)

// hand buffers an order that a call has changed, and wakes the job after the commit.
func (s *Store) hand(e *entry) error {
	e.tx.After(func(context.Context) error {
		select {
		case s.wake <- struct{}{}:
		default:
		}
		return nil
	})
	return e.save()
}

// run gives each unfinished order a worker, so that a large one holds up no other.
func (s *Store) run(ctx context.Context, _ uint64) error {
	var workers sync.WaitGroup
	defer workers.Wait()
	var busy sync.Map
	tick := time.NewTimer(sleep.Rounded(looks))
	defer tick.Stop()
	for {
		if root, err := s.Host.View(); err == nil {
			for id := range unfinished(root) {
				if _, taken := busy.LoadOrStore(id, true); !taken {
					workers.Go(func() {
						defer busy.Delete(id)
						s.carryOut(ctx, id)
					})
				}
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-tick.C:
			tick.Reset(sleep.Rounded(looks))
		}
	}
}

// carryOut takes steps until the order waits for something. Then it rests in proportion to its
// last look: very many targets may wait for a long time.
func (s *Store) carryOut(ctx context.Context, id string) {
	for ctx.Err() == nil {
		began := time.Now()
		went, err := s.advance(ctx, id)
		switch {
		case err != nil && err != state.ErrSealed && ctx.Err() == nil:
			s.Host.Logger().Warn("a step of a break-glass order failed; retrying", "order", id, "cause", fault.Detail(err))
			sleep.For(ctx, retry)
			return
		case !went:
			sleep.For(ctx, min(5*time.Since(began), retry))
			return
		}
	}
}

// look calls do with an order as it is now.
func (s *Store) look(id string, do func(*entry) error) error {
	return domain.Read(s.Host, func(root *state.View) error {
		e, err := load(root.Begin(false), s.Host.Node().Now(), id)
		if err != nil {
			return err
		}
		return do(e)
	})
}

// change commits what do changes of an order, unless a call has moved that to another step.
func (s *Store) change(ctx context.Context, seen *entry, point string, do func(*entry) error) (committed bool, err error) {
	committed, err = domain.Change(ctx, s.Host, func(tx *state.Tx) error {
		guard.Orders.Exempt(tx)
		e, err := load(tx, s.Host.Node().Now(), seen.said.Id)
		if err != nil || e.Step != seen.Step {
			return err
		}
		before := proto.CloneOf(e.OrderRecord)
		if err := do(e); err != nil || proto.Equal(before, e.OrderRecord) {
			return err
		}
		inject.Point("before", point)
		return e.save()
	})
	if committed {
		inject.Point("after", point)
	}
	return committed, err
}
