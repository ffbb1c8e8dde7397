package server

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// addresses returns where a member is dialed. Only a member without a record is found by gossip.
func (n *node) addresses(server string) []string {
	address := n.recordedAddress(server)
	switch {
	case address == "":
		return n.claimedAddresses(server)
	case inject.Off("recorded-address"):
		return append(n.claimedAddresses(server), address)
	}
	return []string{address}
}

// claimedAddresses returns where the processes of a member say that they are, in order.
func (n *node) claimedAddresses(server string) (found []string) {
	if g := n.gossip.Load(); g != nil {
		for _, m := range g.Members() {
			if member.ServerID(m.Meta.ID, m.Meta.Incarnation) == server {
				found = append(found, m.Meta.Peer)
			}
		}
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// recordedAddress returns the approved peer address of a member, or "". Until the node has caught
// up, its state can be older than what it remembers.
func (n *node) recordedAddress(server string) string {
	if proof := n.proofOf(server); proof != nil {
		return proof.Address
	}
	isCurrent := n.current.Load()
	m, _ := member.Record(n.state.State(), server)
	if m != nil && isCurrent {
		return m.PeerAddress
	}
	for _, remembered := range n.identity.members() {
		if remembered.Server == server {
			return remembered.Peer
		}
	}
	return m.GetPeerAddress()
}

// isAtRecordedAddress accepts no proof in place of the record.
func (n *node) isAtRecordedAddress(server string) bool {
	m, _ := member.Record(n.state.State(), server)
	return m != nil && n.net.IsAt(server, m.PeerAddress)
}

func (n *node) self() string { return member.ServerID(n.identity.ID, n.identity.Incarnation) }

func (n *node) peerAddress() string { return n.cfg.reach(n.cfg.Listen.Peer) }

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
		now := n.withLeaving(n.others(), written)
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

// withLeaving adds the remembered members that have no record any more, but still a place in Raft.
// Without their address, a copy could use their vote.
func (n *node) withLeaving(others, remembered []neighbour) []neighbour {
	for _, m := range remembered {
		hasRecord := m.Server == n.self() || slices.ContainsFunc(others, func(other neighbour) bool { return other.Server == m.Server })
		if !hasRecord && slices.ContainsFunc(n.cluster.Servers(), func(s cluster.Server) bool { return s.ID == m.Server }) {
			others = append(others, m)
		}
	}
	return others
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

// hasNewPlace reports whether this node's record lacks a change that needs no approval.
func (n *node) hasNewPlace() bool {
	m, _ := member.Record(n.state.State(), n.self())
	return m != nil && member.UpdatePlace(m, n.cfg.place())
}

// checkRole warns of a config that promises a replica in vain: it was changed after the join, or
// the leader of that time knew no replicas.
func (n *node) checkRole() {
	m := member.All(n.state.State())[member.ServerID(n.identity.ID, n.identity.Incarnation)]
	if m != nil && n.cfg.Replica && !m.Replica {
		n.logger.Warn("this node may vote: the replica setting applies only when a node joins", "next", "conclave operator role "+advice.Quote(m.Id)+" replica")
	}
}
