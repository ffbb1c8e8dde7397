package scenarios_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// contest has ten counters, which a slow request reads and a stream of writers changes.
type contest struct {
	*scenario.Stage
	attempts, increments atomic.Int64
}

const (
	contestCounters = 10
	slowWork        = 200 * time.Millisecond
)

func incrementCounter(tx engine.Tx, n int64) error {
	name := fmt.Sprint("counter/", n%contestCounters)
	r, found, err := tx.Get(name)
	next := &engine.Record{Value: []byte{1}}
	if found {
		next.Value = append(next.Value, r.Value...)
	}
	tx.Put(name, next)
	return err
}

func sumCounters(tx engine.Tx) (sum int, err error) {
	for i := range contestCounters {
		r, found, err := tx.Get(fmt.Sprint("counter/", i))
		if err != nil {
			return 0, err
		}
		if found {
			sum += len(r.Value)
		}
	}
	return sum, nil
}

func (c *contest) sumSlowly(tx engine.Tx) error {
	c.attempts.Add(1)
	sum, err := sumCounters(tx)
	<-time.After(slowWork)
	tx.Put("sum", &engine.Record{Value: fmt.Append(nil, sum)})
	return err
}

func newContest(t *testing.T) *contest {
	c := new(contest)
	route := func(name string, do func(engine.Tx) error) engine.Route {
		return engine.Handle(engine.Write, name, "x", func(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.Nothing, error) {
			return new(conclavev1.Nothing), do(call.Tx)
		})
	}
	c.Stage = scenario.New(t, engine.Engine{
		Type: "contest", Records: engine.Declare(engine.RestoreWithMount, "counter/*", "sum"),
		Routes: engine.Settings(impact.Neutral, []engine.Route{
			route("sum", c.sumSlowly), route("increment", func(tx engine.Tx) error { return incrementCounter(tx, c.increments.Load()) }),
		}),
		External: engine.External{Effects: map[string]engine.Effect{}},
	}).Unseal()
	c.Op(engine.Write, "sys/mounts/contest", `{"type": "contest"}`)
	c.Node.Latency.Store(int64(5 * time.Millisecond))
	return c
}

func (c *contest) request(ctx context.Context, path string) error {
	results, _, err := c.Core.Do(ctx, c.Request(engine.Write, "contest/"+path, new(conclavev1.Nothing)))
	if err == nil {
		err = results[0].Err
	}
	return err
}

func (c *contest) inMount(tx *state.Tx) engine.Tx {
	m, _ := c.Services.Mounts.Of(tx.View, "contest/sum")
	tx.AllowAll()
	return tx.Below(m.Prefix)
}

func (c *contest) job(ctx context.Context, do func(engine.Tx) error) error {
	_, err := domain.Change(ctx, c.Services.Host, func(tx *state.Tx) error { return do(c.inMount(tx)) })
	return err
}

// A request was computed again after each conflict, and lost to every faster writer until its
// deadline.
func TestSlowWriteFinishesBesideConflictingOnes(t *testing.T) {
	t.Parallel()
	type write func(context.Context, *contest) error
	slow := map[string]write{
		"request": func(ctx context.Context, c *contest) error { return c.request(ctx, "sum") },
		"job":     func(ctx context.Context, c *contest) error { return c.job(ctx, c.sumSlowly) },
	}
	fast := map[string]write{
		"requests": func(ctx context.Context, c *contest) error { return c.request(ctx, "increment") },
		"jobs": func(ctx context.Context, c *contest) error {
			return c.job(ctx, func(tx engine.Tx) error { return incrementCounter(tx, c.increments.Load()) })
		},
	}
	for slowName, slow := range slow {
		for fastName, fast := range fast {
			t.Run(slowName+" beside "+fastName, func(t *testing.T) {
				t.Parallel()
				coretest.InVirtualTime(t, func(t *testing.T) {
					c := newContest(t)
					stream, stop := context.WithCancel(t.Context())
					var writers sync.WaitGroup
					for range 8 {
						writers.Go(func() {
							for sleep.For(stream, time.Millisecond) {
								if err := fast(t.Context(), c); err != nil {
									t.Errorf("a writer of the stream: %v", err)
									return
								}
								c.increments.Add(1)
							}
						})
					}
					ctx, cancel := context.WithTimeout(t.Context(), 25*slowWork)
					defer cancel()
					err := slow(ctx, c)
					stop()
					writers.Wait()
					if n := c.attempts.Load(); err != nil || n < 4 || n > 6 {
						t.Errorf("the slow write took %d attempts, want 4 to 6: %v", n, err)
					}
					c.CommitDirectly(func(tx *state.Tx) error {
						sum, err := sumCounters(c.inMount(tx))
						if int64(sum) != c.increments.Load() {
							t.Errorf("the counters have %d of %d increments", sum, c.increments.Load())
						}
						return err
					})
				})
			})
		}
	}
}
