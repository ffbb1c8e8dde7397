package core_test

import (
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func (s *stage) joinsAsReplica(node string) error {
	made := s.must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: node}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		s.Fatal(err)
	}
	_, err = s.do(s.request(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: node, CertificateRequest: request(s), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
		Format: member.NewestFormat, Replica: true,
	}))
	return err
}

func (s *stage) hasReplica() bool {
	return slices.ContainsFunc(member.Roster(s.node.fsm.State()), func(m cluster.Member) bool { return m.Replica })
}

func TestReplicaVotesOnlyAfterARecovery(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	if err := s.joinsAsReplica("n2"); err != nil || !s.hasReplica() {
		t.Fatalf("there is no replica: %v", err)
	}
	changes, _, err := member.Alone(s.node.fsm.State(), "n2")
	if err == nil {
		_, err = s.node.Propose(t.Context(), fsm.Txn{Changes: changes})
	}
	if err != nil || s.hasReplica() {
		t.Errorf("the only member is a replica: %v", err)
	}
}

// A leader of the first release would give it a vote.
func TestReplicasNeedFormat2(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.setFormat(1)
	if err := s.joinsAsReplica("n2"); !fault.Is(err, fault.Precondition) || s.hasReplica() {
		t.Error(err)
	}
}
