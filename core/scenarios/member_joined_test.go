package scenarios_test

import (
	"bytes"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// The answer to a join is given again to who has the key that it was for, until the token expires
// or the node is removed.
func TestJoinIsAnsweredAgain(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	made := s.Must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: "n2"}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		t.Fatal(err)
	}
	key := scenario.CSR(t)
	join := func(key []byte) (*conclavev1.JoinResponse, error) {
		out, err := s.Do(s.Request(engine.Write, "sys/join", &conclavev1.JoinRequest{
			Secret: token.Secret, NodeId: "n2", CertificateRequest: key, PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
			Format: member.NewestFormat,
		}))
		if err != nil {
			return nil, err
		}
		return out.(*conclavev1.JoinResponse), nil
	}
	refused := func(why string, key []byte) {
		t.Helper()
		if _, err := join(key); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: %v", why, err)
		}
	}
	first, err := join(key)
	if err != nil {
		t.Fatal(err)
	}
	again, err := join(key)
	if err != nil || again.Incarnation != first.Incarnation || !bytes.Equal(again.Certificate, first.Certificate) || len(again.GossipKey) != 32 {
		t.Errorf("the second answer is %v, %v", again, err)
	}
	refused("another key", scenario.CSR(t))
	now := s.Node.Clock
	s.Node.Clock = now.Add(2 * time.Hour)
	refused("after the token has expired", key)
	s.Node.Clock = now
	s.Node.RaftServers = []cluster.Server{{ID: "n1.1", Voter: true, Leader: true}}
	s.Must(engine.Delete, "sys/members/n2", &conclavev1.RemoveMemberRequest{NodeId: "n2"})
	refused("after the node was removed", key)
}
