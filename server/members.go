package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// addresses finds a member: by gossip, which knows the newest address but may be wrong, by the
// state, and by what this node remembers.
func (n *node) addresses(server string) (found []string) {
	if g := n.gossip.Load(); g != nil {
		for _, m := range g.Members() {
			if m.Name == server {
				found = append(found, m.Meta.Peer)
			}
		}
	}
	if m := member.All(n.state.State())[server]; m != nil {
		found = append(found, m.PeerAddress)
	}
	for _, m := range n.identity.members() {
		if m.Server == server {
			found = append(found, m.Peer)
		}
	}
	return slices.Compact(found)
}

// apiAddresses returns where clients reach the members, in order.
func (n *node) apiAddresses() (all []string) {
	for _, m := range member.All(n.state.State()) {
		all = append(all, m.ApiAddress)
	}
	slices.Sort(all)
	return all
}

// distant reports whether a member is in another datacenter.
func (n *node) distant(server string) bool {
	m := member.All(n.state.State())[server]
	return m != nil && m.Datacenter != n.cfg.Datacenter
}

// seeds are where the other members gossip.
func (n *node) seeds() (seeds []string) {
	for _, m := range member.All(n.state.State()) {
		seeds = append(seeds, m.GossipAddress)
	}
	for _, m := range n.identity.members() {
		seeds = append(seeds, m.Gossip)
	}
	if n.cluster.Leader() == "" {
		for _, p := range n.cfg.Peers {
			seeds = append(seeds, n.cfg.gossipOf(p))
		}
	}
	return slices.DeleteFunc(seeds, func(s string) bool { return s == n.cfg.reach(n.cfg.Listen.Gossip) })
}

// keepMembers remembers where the others are, for a start at which nobody else can say.
func (n *node) keepMembers(ctx context.Context) error {
	written := n.identity.members()
	for {
		if !sleep.About(ctx, time.Second) {
			return nil
		}
		if !n.current.Load() { // the state may be older than what this node remembers
			continue
		}
		now := n.others()
		if slices.Equal(now, written) {
			continue
		}
		err := n.identity.change(n.cfg.DataDir, func() error {
			n.identity.Members = now
			return nil
		})
		if err != nil {
			n.logger.Error("cannot save the addresses of the other nodes", "reason", err)
			continue
		}
		written = now
	}
}

// others are the other members that the state names.
func (n *node) others() (all []neighbour) {
	members := member.All(n.state.State())
	delete(members, member.ServerID(n.identity.ID, n.identity.Incarnation))
	for _, server := range slices.Sorted(maps.Keys(members)) {
		all = append(all, neighbour{Server: server, Peer: members[server].PeerAddress, Gossip: members[server].GossipAddress})
	}
	return all
}

// moved reports whether this node is elsewhere than its cluster has on record.
func (n *node) moved() bool {
	m := member.All(n.state.State())[member.ServerID(n.identity.ID, n.identity.Incarnation)]
	return m != nil && member.Move(m, n.cfg.place())
}

// checkRole warns of a config that promises a replica in vain: it was changed after the join, or
// the leader of that time knew no replicas.
func (n *node) checkRole() {
	m := member.All(n.state.State())[member.ServerID(n.identity.ID, n.identity.Incarnation)]
	if m != nil && n.cfg.Replica && !m.Replica {
		n.logger.Warn("this node may vote: the replica setting applies only when a node joins", "next", "conclave operator role "+m.Id+" replica")
	}
}
