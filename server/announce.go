package server

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

const (
	announceInterval = 3 * time.Second
	// announceWithin lets the member dial an address twice that does not respond.
	announceWithin = 10 * time.Second
)

// announceAddress tells the members that may be rejecting this process where it listens. They
// cannot tell that from its connections.
func (n *node) announceAddress(ctx context.Context) error {
	for sleep.About(ctx, announceInterval) {
		heard := n.announceNow(ctx)
		text := ""
		if heard.Rival != "" {
			text = duplicateText(copies.Duplicate{Member: n.self(), Kept: heard.Rival, Rejected: n.peerAddress()})
		}
		n.cluster.Alarm("duplicate", text)
	}
	return nil
}

// announceNow returns the objections to this process.
func (n *node) announceNow(ctx context.Context) (heard raftnet.Reception) {
	ctx, cancel := context.WithTimeout(ctx, announceWithin)
	defer cancel()
	proof := n.move.proof()
	servers := n.audience(proof != nil)
	if proof == nil && len(servers) > 0 {
		proof = n.core.Members().ProveRecordedAddress()
	}
	all := make([]raftnet.Reception, len(servers))
	var asking sync.WaitGroup
	for i, server := range servers {
		asking.Go(func() { all[i], _ = n.announce(ctx, server, proof) })
	}
	asking.Wait()
	for _, r := range all {
		heard.Rival = cmp.Or(heard.Rival, r.Rival)
		if r.Recorded != n.peerAddress() {
			heard.Recorded = cmp.Or(heard.Recorded, r.Recorded)
		}
	}
	n.move.hear(heard)
	return heard
}

// audience returns all members while this node has no leader, as a rejected process never has, or
// while its move is not recorded. That includes the node itself, because its original may be the
// leader. A leader tells the members that do not respond, which may have missed its move.
func (n *node) audience(isMoving bool) (servers []string) {
	if isMoving || n.cluster.Leader() == "" {
		servers = append(servers, n.self())
		for _, m := range n.known() {
			servers = append(servers, m.Server)
		}
		return servers
	}
	if !n.cluster.IsLeader() {
		return nil
	}
	for _, s := range n.cluster.Servers() {
		if !s.Leader && (s.Seen < 0 || s.Seen > announceInterval) {
			servers = append(servers, s.ID)
		}
	}
	return servers
}

// announce tells a member at its recorded address, and at those that it claims, because it may
// have moved too. The response from the recorded address takes precedence.
func (n *node) announce(ctx context.Context, server string, proof *peerv1.AddressProof) (heard raftnet.Reception, responded bool) {
	addresses := n.addresses(server)
	for _, address := range n.claimedAddresses(server) {
		if server != n.self() && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	all, failures := make([]raftnet.Reception, len(addresses)), make([]error, len(addresses))
	var asking sync.WaitGroup
	for i, address := range addresses {
		asking.Go(func() { all[i], failures[i] = n.net.Announce(ctx, server, address, n.peerAddress(), proof) })
	}
	asking.Wait()
	if i := slices.Index(failures, nil); i >= 0 {
		return all[i], true
	}
	return heard, false
}
