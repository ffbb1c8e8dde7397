package member

import (
	"context"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// setRole makes a member a replica or lets it vote. The leader's job changes Raft's configuration
// afterwards.
func (s *Store) setRole(_ context.Context, call *engine.Call, in *conclavev1.MemberRole) (*conclavev1.MemberRole, error) {
	if in.Role != "replica" && in.Role != "voter" {
		return nil, fault.New(fault.Invalid, "role must be replica or voter")
	}
	tx := state.Whole(call.Tx)
	m, err := Find(tx, call.Path)
	if err != nil || m.Replica == (in.Role == "replica") {
		return in, err
	}
	if m.Replica = !m.Replica; m.Replica {
		if err := survives(tx, s.host.Node().Servers(), m); err != nil {
			return nil, err
		}
	}
	return in, put(tx, m)
}

// put stores the record of a member.
func put(tx *state.Tx, m *peerv1.MemberRecord) error {
	b, err := proto.Marshal(m)
	if err == nil {
		tx.PutOpen(state.OpenMembers+m.Id, b)
	}
	return err
}
