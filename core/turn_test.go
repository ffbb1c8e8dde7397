package core_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
)

// Writers of one record take turns once they have got in each other's way. A turn lasted until the
// call had its audit records on the disk, so that each of them waited for the disk of all before
// it.
func TestTurnsEndWithTheCommit(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var committed, written chan struct{}
		count := engine.Handle(engine.Write, "count", "count", func(_ context.Context, call *engine.Call, in *conclavev1.Nothing) (*conclavev1.Nothing, error) {
			r, _, err := call.Tx.Get("count")
			if r == nil {
				r = new(engine.Record)
			}
			call.Tx.Put("count", &engine.Record{Value: append(r.Value, '+')})
			if committed != nil {
				after, until := committed, written
				state.Whole(call.Tx).After(func(context.Context) error { close(after); <-until; return nil })
			}
			return in, err
		})
		s := scenario.New(t, engine.Engine{Type: "counter", Routes: engine.Settings(impact.Neutral, []engine.Route{count})}).Unseal()
		s.Op(engine.Write, "sys/auth/counter", `{"type": "counter"}`)
		write := func(ctx context.Context) error {
			_, _, err := s.Core.Do(ctx, s.Request(engine.Write, "auth/counter/count", new(conclavev1.Nothing)))
			return err
		}
		crossed := func() { // by a write that comes in between, so that the next one waits for its turn
			s.Node.BeforeCommit = func() {
				later := committed
				committed = nil
				if err := write(t.Context()); err != nil {
					t.Error(err)
				}
				committed = later
			}
		}
		first := make(chan error)
		crossed()
		committed, written = make(chan struct{}), make(chan struct{})
		begun := committed
		go func() { first <- write(t.Context()) }()
		<-begun
		committed = nil
		crossed()
		late, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if err := write(late); err != nil {
			t.Errorf("the second writer waits for what the first does after its commit: %v", err)
		}
		close(written)
		if err := <-first; err != nil {
			t.Error(err)
		}
	})
}
