package quota

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/core/domain"
)

// trio is three running stores that report to their leader. It needs virtual time.
type trio struct {
	stores [3]*Store
	stop   [3]context.CancelFunc
	leader atomic.Int32
}

type host struct {
	domain.Host
	trio *trio
}

func (host) Use() (func(), error) { return func() {}, nil }

func (h host) Report(ctx context.Context, report proto.Message) proto.Message {
	return h.trio.stores[h.trio.leader.Load()].answer(ctx, report)
}

func startTrio(t *testing.T) *trio {
	c := new(trio)
	for i := range c.stores {
		c.stores[i] = New(host{trio: c}, nil, fmt.Sprint(i))
	}
	var running sync.WaitGroup
	for i, s := range c.stores {
		ctx, stop := context.WithCancel(t.Context())
		c.stop[i] = stop
		running.Go(func() { s.Run(ctx) })
	}
	t.Cleanup(running.Wait)
	return c
}

// send makes n requests at the nodes in turn, with a pause after each, and returns how many pass.
func (c *trio) send(limit Limit, n int, pause time.Duration, nodes ...int) (passed int) {
	for i := range n {
		if c.stores[nodes[i%len(nodes)]].meter.Take(Key{}, limit, 1, time.Now()) == 0 {
			passed++
		}
		<-time.After(pause)
	}
	return passed
}

func TestReportsKeepNodesToOneRate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, seconds = 50, 30
		const allowed = rate * (1 + seconds)
		passed := startTrio(t).send(Limit{Rate: rate, Burst: rate}, 1000*seconds, time.Millisecond, 0, 1, 0, 2, 0, 1)
		if passed < allowed*9/10 || passed > allowed*11/10 {
			t.Errorf("%d requests have passed, want about %d", passed, allowed)
		}
	})
}

// A new leader continues with what the nodes know of a budget, not with a full one.
func TestBudgetSurvivesTheLeader(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const budget = 600
		c, limit := startTrio(t), Limit{Rate: budget / 3600., Burst: budget}
		passed := c.send(limit, 400, 25*time.Millisecond, 0, 1, 2)
		c.stop[0]()
		c.leader.Store(1)
		if passed += c.send(limit, 1600, 25*time.Millisecond, 1, 2); passed < budget*9/10 || passed > budget*11/10 {
			t.Errorf("%d requests have passed, want about %d", passed, budget)
		}
	})
}
