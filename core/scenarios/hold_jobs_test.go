package scenarios_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// newcomer is a domain whose author has never heard of holds.
type newcomer struct {
	host domain.Host
	// commit has the job commit a record, and committed gets the result.
	commit    chan struct{}
	committed chan error

	rounds, searches atomic.Int64
}

func (n *newcomer) domains(services *core.Services) []domain.Domain {
	n.host = services.Host
	return []domain.Domain{{
		Records: engine.Declare(engine.RestoreNever, "core/newcomer"),
		Jobs:    []cluster.Job{{Name: "newcomer", Run: n.run}},
		Tidy:    []domain.Search{{Job: "tidy", Every: time.Second, Find: n.search}},
	}}
}

func (n *newcomer) search(*state.View, time.Time) []string {
	n.searches.Add(1)
	return nil
}

func (n *newcomer) run(ctx context.Context, _ uint64) error {
	for {
		n.rounds.Add(1)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second):
		case <-n.commit:
			_, err := domain.Change(ctx, n.host, func(tx *state.Tx) error {
				tx.Put("core/newcomer", new(engine.Record))
				return nil
			})
			n.committed <- err
		}
	}
}

// expectWork checks whether the job and the search do anything in the next minute.
func (n *newcomer) expectWork(t *testing.T, when string, want bool) {
	t.Helper()
	synctest.Wait()
	rounds, searches := n.rounds.Load(), n.searches.Load()
	sleep.For(t.Context(), time.Minute)
	synctest.Wait() // a poll at this instant must not see the test's next step
	if got := n.rounds.Load() > rounds; got != want {
		t.Errorf("%s, the job works: %t", when, got)
	}
	if got := n.searches.Load() > searches; got != want {
		t.Errorf("%s, the search works: %t", when, got)
	}
}

// Each job had to check for a hold itself, so a new one was unsafe by default.
func TestNewJobDoesNothingDuringAHold(t *testing.T) {
	t.Parallel()
	for name, put := range map[string]func(*state.Tx) error{
		"restore":     func(tx *state.Tx) error { return hold.Put(tx, "restored", time.Now()) },
		"lost writes": func(tx *state.Tx) error { return hold.PutOpen(tx, "rolled back", time.Now()) },
	} {
		t.Run(name, func(t *testing.T) {
			coretest.InVirtualTime(t, func(t *testing.T) {
				n := &newcomer{commit: make(chan struct{}), committed: make(chan error)}
				s := coretest.New(t, coretest.Options{Domains: n.domains}).Unseal()
				begin := func() {
					if _, err := domain.Change(t.Context(), n.host, put); err != nil {
						t.Fatal(err)
					}
				}
				confirm := func() { s.JSON(engine.Write, "sys/hold/confirm", "") }
				commit := func() error {
					n.commit <- struct{}{}
					return <-n.committed
				}

				begin()
				defer s.RunJobs("newcomer", "tidy")()
				n.expectWork(t, "in a term that begins during a hold", false)
				if n.rounds.Load() != 0 {
					t.Error("the job has started")
				}
				confirm()
				n.expectWork(t, "after the confirmation", true)

				begin()
				if err := commit(); err != hold.ErrHeld {
					t.Errorf("a commit before the job has noticed the hold: %v", err)
				}
				n.expectWork(t, "after a rejected commit", false)
				confirm()
				if err := commit(); err != nil {
					t.Errorf("a commit after the confirmation: %v", err)
				}

				begin()
				sleep.For(t.Context(), time.Second)
				n.expectWork(t, "in a hold that begins during the term", false)
			})
		})
	}
}
