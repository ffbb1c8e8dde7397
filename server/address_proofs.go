package server

import (
	"context"
	"crypto/x509"
	"slices"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// addressProofs are the addresses that members have proved and that this node's state lacks.
type addressProofs struct {
	mu       sync.Mutex
	byServer map[string]receivedProof
}

type receivedProof struct {
	*peerv1.AddressProof
	received time.Time
}

// unrecordedFor is how long a move by key shares is valid after its last announcement. It ends a
// move that the leader has rejected.
const unrecordedFor = time.Minute

// proofOf returns a member's proof, or nil. It forgets one that is no longer needed.
func (n *node) proofOf(server string) *peerv1.AddressProof {
	a := &n.proofs
	a.mu.Lock()
	defer a.mu.Unlock()
	p, found := a.byServer[server]
	if !found {
		return nil
	}
	isExpired := p.Revision == 0 && time.Since(p.received) > unrecordedFor
	if isExpired || !n.needsProof(server, p.AddressProof) {
		delete(a.byServer, server)
		return nil
	}
	return p.AddressProof
}

// needsProof is also true for an address that the state has already, as long as the node goes by
// the addresses that it remembers.
func (n *node) needsProof(server string, p *peerv1.AddressProof) bool {
	isCurrent, s := n.current.Load(), n.state.State()
	m, _ := member.Record(s, server)
	return member.IsNewer(p, server, s) || !isCurrent && m.GetPeerAddress() == p.Address
}

// add keeps the newer of two records, and otherwise the later proof.
func (a *addressProofs) add(server string, p *peerv1.AddressProof) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.byServer == nil {
		a.byServer = map[string]receivedProof{}
	}
	if p.Revision == 0 || p.Revision >= a.byServer[server].GetRevision() {
		a.byServer[server] = receivedProof{p, time.Now()}
	}
}

// acceptProof takes a member's address from a proof, unless another process responds at the
// recorded one.
func (n *node) acceptProof(ctx context.Context, server string, p *peerv1.AddressProof, chain []*x509.Certificate) {
	if server == n.self() || inject.Off("address-proof") {
		return
	}
	if !n.needsProof(server, p) || !member.IsSigned(p, server, n.authoritiesFor(chain)) {
		return
	}
	if recorded := n.recordedAddress(server); recorded != p.Address {
		if err := n.net.CheckMove(ctx, server, recorded, p.Address); err != nil {
			n.logger.Warn("rejected the new address of a member", "member", member.NodeID(server), "reason", fault.Detail(err))
			return
		}
	} else if p.Revision != 0 {
		return
	}
	n.proofs.add(server, p)
}

// authoritiesFor returns the trusted CAs, and the successor that a member shows. A node that has
// missed a move can also have missed a rotation.
func (n *node) authoritiesFor(chain []*x509.Certificate) []*x509.Certificate {
	trusted := n.identity.authorities().Trusted()
	if _, later, err := ca.NewTrust(trusted...).Verify(chain, time.Now()); err == nil {
		return slices.Concat(trusted, later.Authorities())
	}
	return trusted
}

// recordMoves commits the moves that key shares have approved, if this node leads.
func (n *node) recordMoves(ctx context.Context) {
	if !n.cluster.IsLeader() {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	for _, s := range n.cluster.Servers() {
		p := n.proofOf(s.ID)
		if s.ID == n.self() {
			p = n.move.proof()
		}
		if p == nil || p.Revision != 0 || !member.IsNewer(p, s.ID, n.state.State()) {
			continue
		}
		if err := n.core.Members().MoveByShares(ctx, s.ID, p.Address); err != nil {
			n.logger.Warn("a move is not recorded yet", "member", member.NodeID(s.ID), "reason", fault.Detail(err))
		}
	}
}
