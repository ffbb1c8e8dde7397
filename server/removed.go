package server

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// refusals are how a node finds out that it was removed while nobody could tell it: the others do
// not take its certificate any more.
type refusals struct {
	mu sync.Mutex
	// by is when each member has last refused this node.
	by map[string]time.Time
}

// refusalCounts is how long a refusal says something. A node without a leader asks the others much
// more often than that.
const refusalCounts = 15 * time.Second

// refused is called for each connection that a member has refused. Without a leader, and when most
// of those that answer refuse it, this node is no member any more. One that has just started may
// refuse a member, because it does not know yet who they are.
func (n *node) refused(server string) {
	r := &n.refusals
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.by == nil {
		r.by = map[string]time.Time{}
	}
	r.by[server] = time.Now()
	refusing, taking := 0, 0
	for _, at := range r.by {
		if time.Since(at) < refusalCounts {
			refusing++
		}
	}
	for _, member := range n.net.Connected() {
		if time.Since(r.by[member]) >= refusalCounts {
			taking++
		}
	}
	if refusing > taking && n.cluster.Leader() == "" {
		n.core.Refused()
	}
}

// checkHistory raises an alarm while a member refuses this node because it has gone on without it.
// The operator decides which of the two is the cluster: this one may serve people.
func (n *node) checkHistory(ctx context.Context) {
	text := ""
	if n.refusals.recent() {
		if err := n.core.Members().Superseded(ctx); err != nil {
			text = err.Error()
			n.sealIfRemoved(ctx)
		}
	}
	n.cluster.Alarm("history", text)
}

// sealIfRemoved seals the nodes that this one leads, if a member has removed it in the same epoch.
// They were restored from before their removal then, and reach the real cluster only now. A member
// with a later epoch may have been recovered by mistake, which must not stop the cluster.
func (n *node) sealIfRemoved(ctx context.Context) {
	if !n.cluster.IsLeader() || n.core.Ordered() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, refusalCounts/3)
	defer cancel()
	rejecting := n.refusals.since(time.Now().Add(-refusalCounts))
	for _, m := range n.others() {
		if !slices.Contains(rejecting, member.NodeID(m.Server)) {
			continue
		}
		epoch, removed, err := n.net.Standing(ctx, m.Server)
		if err != nil || !removed {
			continue
		}
		s, now, err := n.cluster.View(ctx) // it has the removal if this cluster has made it
		if err != nil || s.Epoch() != epoch || member.IsRemoved(s, n.identity.ID, n.identity.Incarnation) {
			continue
		}
		n.logger.Error("sealing, because a member has removed this node in a later state of the cluster", "member", member.NodeID(m.Server))
		if err := n.core.SealCluster(ctx, now); err != nil {
			n.logger.Warn("cannot seal the cluster yet; retrying", "error", fault.Detail(err))
		}
		return
	}
}

// recent reports whether a member has refused this node lately.
func (r *refusals) recent() bool { return len(r.since(time.Now().Add(-refusalCounts))) > 0 }

// since returns the IDs of the nodes that have rejected this node after a time, in order.
func (r *refusals) since(start time.Time) (nodes []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for server, at := range r.by {
		if at.After(start) {
			nodes = append(nodes, member.NodeID(server))
		}
	}
	slices.Sort(nodes)
	return nodes
}

// askMembers opens a connection to every member now and then, as long as there is no leader, so
// that those who do not take this node any more can refuse it. Only a node with a vote would speak
// to them by itself, to be elected.
func (n *node) askMembers(ctx context.Context) error {
	tick := time.NewTicker(refusalCounts / 3)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		if n.cluster.Leader() != "" {
			n.checkHistory(ctx)
			continue
		}
		soon, cancel := context.WithTimeout(ctx, refusalCounts/3)
		var asked sync.WaitGroup
		for _, m := range n.known() {
			asked.Go(func() {
				if c, err := n.net.Dial(soon, m.Server, raftnet.GRPC); err == nil {
					<-soon.Done() // until then it counts as one that takes this node
					_ = c.Close()
				}
			})
		}
		asked.Wait()
		cancel()
	}
}

// known returns the other members. A node that has applied nothing yet uses those that it
// remembers.
func (n *node) known() []neighbour {
	if others := n.others(); len(others) > 0 {
		return others
	}
	return slices.DeleteFunc(slices.Clone(n.identity.members()), func(m neighbour) bool { return member.NodeID(m.Server) == n.identity.ID })
}
