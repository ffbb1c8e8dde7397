package scenarios_test

import (
	"crypto/sha256"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func TestJoinTokenWorksOnce(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	out := s.Must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: "n2"}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(out.Token)
	if err != nil {
		t.Fatal(err)
	}
	if sum := sha256.Sum256(s.Init.Ca); string(sum[:]) != string(token.CA) {
		t.Fatal("the token names another authority")
	}
	join := func(node string) error {
		r := s.Request(engine.Write, "sys/join", &conclavev1.JoinRequest{
			Secret: token.Secret, NodeId: node, CertificateRequest: scenario.CSR(t), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
			Format: member.NewestFormat,
		})
		r.Certificate = nil
		_, err := s.Do(r)
		return err
	}
	if err := join("n3"); !fault.Is(err, fault.Denied) {
		t.Fatalf("a token for n2 lets n3 in: %v", err)
	}
	if err := join("n2"); err != nil {
		t.Fatal(err)
	}
	if err := join("n2"); !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("a token works twice: %v", err)
	}
}

// The others must be able to go on without a member that is removed, for nobody could add one to a
// cluster that has stopped.
func TestRemovalNeedsAMajority(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	out := s.Must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: "n2"}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(out.Token)
	if err != nil {
		t.Fatal(err)
	}
	joined := s.Must(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: "n2", CertificateRequest: scenario.CSR(t), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3",
		Format: member.NewestFormat,
	}).(*conclavev1.JoinResponse)
	n1 := cluster.Server{ID: "n1.1", Voter: true, Leader: true}
	n2 := cluster.Server{ID: member.ServerID("n2", joined.Incarnation), Voter: true, Seen: time.Millisecond}
	lost := cluster.Server{ID: "n3.1", Voter: true, Seen: time.Minute}
	never := cluster.Server{ID: "n4.1", Voter: true, Seen: -1}
	leaving := cluster.Server{ID: "n5.1", Voter: true, Seen: time.Millisecond} // which has no record any more
	for _, tt := range []struct {
		name    string
		node    string
		servers []cluster.Server
		want    fault.Kind
	}{
		{"the only voter", "n1", []cluster.Server{n1}, fault.Precondition},
		{"while another one is lost", "n2", []cluster.Server{n1, n2, lost}, fault.Precondition},
		{"while another one was never there", "n2", []cluster.Server{n1, n2, never}, fault.Precondition},
		{"the only one that stays", "n1", []cluster.Server{n1, leaving}, fault.Precondition},
		{"one of two", "n2", []cluster.Server{n1, n2}, 0},
	} {
		s.Node.RaftServers = tt.servers
		r := s.Request(engine.Delete, "sys/members/"+tt.node, &conclavev1.RemoveMemberRequest{NodeId: tt.node})
		if _, err := s.Do(r); (tt.want == 0) != (err == nil) || err != nil && !fault.Is(err, tt.want) {
			t.Errorf("%s: %v", tt.name, err)
		}
	}
}

// A read that began after the removal was committed learned of it while catching up, and was
// served.
func TestRemovedNodeRejectsAWaitingRead(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Must(engine.Write, "secret/data/a", scenario.Put("a", "1"))
	removed, err := proto.Marshal(&peerv1.RemovedRecord{Incarnation: 1})
	if err != nil {
		t.Fatal(err)
	}
	s.Node.OnView = func() {
		change := fsm.Change{Name: fsm.Open(state.OpenRemoved + "n1"), Value: removed}
		if _, err := s.Node.Propose(t.Context(), fsm.Txn{Changes: []fsm.Change{change}}); err != nil {
			t.Error(err)
		}
	}
	if _, err := s.Get("a"); !fault.Is(err, fault.Sealed) {
		t.Errorf("got %v, want a sealed node", err)
	}
}
