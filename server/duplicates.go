package server

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	duplicateCheckInterval = time.Second
	announceInterval       = 3 * time.Second
)

// recordedAddress returns the peer address that the cluster has on record for a member, or "".
func (n *node) recordedAddress(server string) string {
	if m := member.All(n.state.State())[server]; m != nil {
		return m.PeerAddress
	}
	for _, m := range n.identity.members() {
		if m.Server == server {
			return m.Peer
		}
	}
	return ""
}

// watchDuplicates raises an alarm for each member of which two processes connect to this node.
func (n *node) watchDuplicates(ctx context.Context) error {
	var raised []copies.Duplicate
	for sleep.About(ctx, duplicateCheckInterval) {
		found := n.net.Duplicates()
		for _, old := range raised {
			if !slices.ContainsFunc(found, func(d copies.Duplicate) bool { return d.Member == old.Member }) {
				n.cluster.Alarm("duplicate/"+old.Member, "")
			}
		}
		for _, d := range found {
			n.cluster.Alarm("duplicate/"+d.Member, duplicateText(d))
		}
		raised = found
	}
	return nil
}

func duplicateText(d copies.Duplicate) string {
	return fmt.Sprintf("%s is running twice, because its data directory was copied: the cluster uses the process at %s and rejects the one at %s; "+
		"stop the process at %[3]s, and do not remove %[1]s", member.NodeID(d.Member), d.Kept, d.Rejected)
}

// announceAddress tells the members where this process listens while it has no leader, as a
// rejected copy never has. They cannot tell that from its connections.
func (n *node) announceAddress(ctx context.Context) error {
	self, address := member.ServerID(n.identity.ID, n.identity.Incarnation), n.cfg.reach(n.cfg.Listen.Peer)
	for sleep.About(ctx, announceInterval) {
		text := ""
		if n.cluster.Leader() == "" {
			if rival := n.findRival(ctx, self, address); rival != "" {
				text = duplicateText(copies.Duplicate{Member: self, Kept: rival, Rejected: address})
			}
		}
		n.cluster.Alarm("duplicate", text)
	}
	return nil
}

// findRival returns the address of another process that a member takes for this node, or "". It
// also asks this node's recorded address, because the original may be the leader.
func (n *node) findRival(ctx context.Context, self, address string) string {
	ctx, cancel := context.WithTimeout(ctx, announceInterval)
	defer cancel()
	servers := []string{self}
	for _, m := range n.known() {
		servers = append(servers, m.Server)
	}
	rivals := make([]string, len(servers))
	var asking sync.WaitGroup
	for i, server := range servers {
		asking.Go(func() { rivals[i], _ = n.net.Announce(ctx, server, address) }) // a member may be down
	}
	asking.Wait()
	return slices.Max(rivals)
}
