package member

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Record returns the record of a member and its revision, or nil.
func Record(s *fsm.State, server string) (m *peerv1.MemberRecord, revision uint64) {
	stored, found := s.Get(fsm.Open(state.OpenMembers + NodeID(server)))
	m = new(peerv1.MemberRecord)
	if !found || proto.Unmarshal(stored.Value, m) != nil || ServerOf(m) != server {
		return nil, 0
	}
	return m, stored.Revision
}

// HasMoved reports whether a state has another peer address for this node than its own.
func (s *Store) HasMoved(at *fsm.State) bool {
	m, _ := Record(at, ServerID(s.cfg.ID, s.cfg.Incarnation))
	return m != nil && s.cfg.PeerAddress != "" && m.PeerAddress != s.cfg.PeerAddress
}

// approveMove changes only the peer address. The node reports its other addresses once it has the
// keys.
func (s *Store) approveMove(ctx context.Context, call *engine.Call, in *conclavev1.MemberMove) (*conclavev1.Nothing, error) {
	tx := state.Whole(call.Tx)
	m, err := Find(tx, call.Path)
	if err != nil || m.PeerAddress == in.PeerAddress {
		return new(conclavev1.Nothing), err
	}
	from := m.PeerAddress
	m.PeerAddress = in.PeerAddress
	if checkPlace(m) != nil {
		return nil, fault.New(fault.Invalid, "the address must be the node's new peer address, as host:port; 'conclave operator status' shows it")
	}
	_, err = engine.Ask(ctx, call, "move", func(ctx context.Context) (bool, error) {
		return true, s.cfg.CheckMove(ctx, ServerOf(m), from, in.PeerAddress)
	})
	if err != nil {
		return nil, err
	}
	call.Audit("from", from)
	return new(conclavev1.Nothing), put(tx, m)
}

// MoveByShares records a move that the key holders have approved. It also works on a sealed leader.
func (s *Store) MoveByShares(ctx context.Context, server, to string) error {
	m, revision := Record(s.host.State(), server)
	if m == nil || m.PeerAddress == to {
		return nil
	}
	err := s.host.Note("move-approved", audit.Field{Name: "node", Value: m.Id}, audit.Field{Name: "from", Value: m.PeerAddress}, audit.Field{Name: "peer_address", Value: to})
	if err != nil {
		return err
	}
	m.PeerAddress = to
	b, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	return domain.SwapOpen(ctx, s.host, state.OpenMembers+m.Id, revision, b)
}

// MoveSelfByShares is MoveByShares for the leader that has received the shares.
func (s *Store) MoveSelfByShares(ctx context.Context) error {
	if !s.HasMoved(s.host.State()) {
		return nil
	}
	server := ServerID(s.cfg.ID, s.cfg.Incarnation)
	for {
		err := s.MoveByShares(ctx, server, s.cfg.PeerAddress)
		if err != domain.ErrConflict {
			return err
		}
	}
}
