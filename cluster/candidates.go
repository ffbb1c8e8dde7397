package cluster

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/fitness"
)

// candidates are the voters that answer while the leader is silent, with how far their logs go.
// From them each voter works out the same order in which they stand for election. Voters that are
// lost with the leader get no turn in it, and the turn that can win goes to the longest log, which
// nobody refuses. Voters that come to different orders lose time, and nothing else.
type candidates struct {
	// since is when the leader was last heard.
	since  time.Time
	cancel context.CancelFunc
	asking sync.WaitGroup

	mu      sync.Mutex
	answers map[raft.ServerID]fitness.Candidate
}

// askCandidates asks all other voters but the leader, and returns at once.
func (n *Node) askCandidates(ctx context.Context, inst *instance, since time.Time) *candidates {
	c := &candidates{since: since, answers: map[raft.ServerID]fitness.Candidate{}}
	ctx, c.cancel = context.WithCancel(ctx)
	c.answers[inst.id] = n.self().candidate(nil)
	for _, id := range voters(inst.servers()) {
		if id == inst.id || string(id) == n.Leader() {
			continue
		}
		c.asking.Go(func() {
			l := line{network: n.cfg.Network, peer: string(id)}
			defer l.hangUp()
			if a, err := l.ask(ctx, &frame{kind: askBeat}); err == nil {
				m := member{Server: raft.Server{ID: id}, report: reportOf(&n.clock, &a, l.sent), known: n.factsOf(string(id))}
				c.mu.Lock()
				defer c.mu.Unlock()
				c.answers[id] = m.candidate(nil)
			}
		})
	}
	return c
}

func (c *candidates) stop() {
	if c != nil {
		c.cancel()
		c.asking.Wait()
	}
}

// rank returns how many voters stand before one, if a majority has answered. The best is the one
// that completes a majority with those before it.
func (c *candidates) rank(id raft.ServerID, voters int) (rank int, known bool) {
	if c == nil {
		return 0, false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.answers) <= voters/2 {
		return 0, false
	}
	order := slices.SortedFunc(maps.Values(c.answers), func(a, b fitness.Candidate) int {
		return cmp.Or(cmp.Compare(b.Index, a.Index), fitness.Compare(a, b))
	})
	order[0], order[voters/2] = order[voters/2], order[0]
	return slices.IndexFunc(order, func(m fitness.Candidate) bool { return m.ID == string(id) }), true
}
