package scenarios_test

import (
	"slices"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

func joinsAsReplica(s *scenario.Stage, node string) error {
	made := s.Must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: node}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		s.Fatal(err)
	}
	_, err = s.Do(s.Request(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: node, CertificateRequest: scenario.CSR(s), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
		Format: member.NewestFormat, Replica: true,
	}))
	return err
}

func hasReplica(s *scenario.Stage) bool {
	return slices.ContainsFunc(member.Roster(s.Node.FSM.State()), func(m cluster.Member) bool { return m.Replica })
}

func TestReplicaVotesOnlyAfterARecovery(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	if err := joinsAsReplica(s, "n2"); err != nil || !hasReplica(s) {
		t.Fatalf("there is no replica: %v", err)
	}
	changes, _, err := member.Alone(s.Node.FSM.State(), "n2")
	if err == nil {
		_, err = s.Node.Propose(t.Context(), fsm.Txn{Changes: changes})
	}
	if err != nil || hasReplica(s) {
		t.Errorf("the only member is a replica: %v", err)
	}
}
