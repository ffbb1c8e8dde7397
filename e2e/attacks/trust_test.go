//go:build linux

package attacks

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// wants fails the test unless an error has a reason and says why.
func wants(t *testing.T, what string, err error, reason client.Reason, text string) {
	t.Helper()
	if got, problem := verdict(nil, err); problem != nil || got != string(reason) || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v (%s, %v); want %s with %q", what, err, got, problem, reason, text)
	}
}

func TestJoinTokens(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	stranger := conclavev1.NewSysClient(connect(t, w.api(0), identity{}))
	join := func(token member.JoinToken, node, address string) error {
		_, err := stranger.Join(soon(t), &conclavev1.JoinRequest{
			Secret: token.Secret, NodeId: node, CertificateRequest: w.csr, PeerAddress: address, ApiAddress: address, GossipAddress: address,
			Format: member.NewestFormat,
		})
		return err
	}
	spare, another := w.joinToken("n2"), w.joinToken("n2")
	brief := w.must("Sys.CreateJoinToken", &conclavev1.CreateJoinTokenRequest{NodeId: "n4", TtlSeconds: 1}).(*conclavev1.CreateJoinTokenResponse)

	wants(t, "for another id", join(spare, "n3", "127.0.0.1:1"), client.ErrDenied, "for another node ID")
	wants(t, "for the id of a member", join(spare, "n1", "127.0.0.1:1"), client.ErrDenied, "for another node ID")
	wants(t, "invented", join(member.JoinToken{Secret: "ABC"}, "n2", "127.0.0.1:1"), client.ErrUnauthenticated, "unknown, used or expired")
	if err := join(spare, "n2", "127.0.0.1:1"); err != nil {
		t.Fatalf("a token that was tried for other nodes is lost: %v", err)
	}
	if err := join(spare, "n2", "127.0.0.1:1"); err != nil {
		t.Errorf("a node that has lost the answer does not get it again: %v", err)
	}
	w.csr = newWorld(t, w.target, 0).csr
	wants(t, "used twice", join(spare, "n2", "127.0.0.1:1"), client.ErrUnauthenticated, "unknown, used or expired")
	wants(t, "a second one, to move a member", join(another, "n2", "127.0.0.1:9"), client.ErrAlreadyExists, "is already a member")
	_, err := conclavev1.NewSysClient(w.conn).CreateJoinToken(soon(t), &conclavev1.CreateJoinTokenRequest{NodeId: "n2"})
	wants(t, "for a member that has lost its disk", err, client.ErrAlreadyExists, "conclave operator remove n2")

	expired, err := member.ParseJoinToken(brief.Token)
	if err != nil {
		t.Fatal(err)
	}
	testwait.Eventually(t, func() error {
		if time.Now().Before(brief.Expires.AsTime().Add(100 * time.Millisecond)) {
			return errors.New("the token has not expired yet")
		}
		return nil
	})
	wants(t, "expired", join(expired, "n4", "127.0.0.1:1"), client.ErrUnauthenticated, "unknown, used or expired")
}

// A removed node is out at once: its open streams end, it opens no new ones, and it answers nobody.
func TestRemovedNode(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	n4 := w.traitor("n4")
	servers := w.servers()
	for _, protocol := range protocols[1:] {
		c, err := n4.net.Dial(soon(t), servers["n1"], protocol)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := refused(c, nil); err != nil {
				t.Errorf("an open %s stream of a removed node: %v", protocol, err)
			}
		}()
	}
	for _, node := range []string{"n4", "n3"} {
		w.must("Sys.RemoveMember", &conclavev1.RemoveMemberRequest{NodeId: node})
		w.logged(t, "the node "+node+" was removed from the cluster")
	}
	for _, p := range []*impostor{n4, w.member(t, 2)} {
		for _, node := range []string{"n1", "n2"} {
			for _, protocol := range protocols {
				if err := refused(p.net.Dial(soon(t), servers[node], protocol)); err != nil {
					t.Errorf("a new %s stream to %s: %v", protocol, node, err)
				}
			}
		}
	}
	kv := conclavev1.NewKVClient(connect(t, w.api(2), w.asOperator(t)))
	testwait.Eventually(t, func() error {
		if _, err := kv.List(soon(t), &conclavev1.ListRequest{}); err == nil {
			return errors.New("the removed node answers reads")
		}
		return nil
	})
	if _, err := kv.Put(soon(t), &conclavev1.PutRequest{Path: "x", Value: object("{}")}); err == nil {
		t.Error("the removed node takes writes")
	}
}

// Whoever has the disk of a node that runs gets no word with the others.
func TestStolenIdentity(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	servers := w.servers()
	leader := servers[w.leader()]
	for i, node := range []string{"n1", "n2", "n3"} {
		if servers[node] == leader {
			continue
		}
		for _, protocol := range protocols {
			if err := refused(w.member(t, i).net.Dial(soon(t), leader, protocol)); err != nil {
				t.Errorf("a second %s speaks %s with the leader: %v", node, protocol, err)
			}
		}
	}
	w.logged(t, "already running elsewhere")
}

// Over gRPC too, a member gets nothing by speaking for another, and nothing that it says ends a
// node. Relayed shares do not pass core's guard against panics, so each service has one.
func TestMemberThatAsksForMore(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	n4 := w.traitor("n4")
	leader := w.servers()[w.leader()]
	_, err := n4.calls.Renew(soon(t), leader, &peerv1.RenewRequest{CertificateRequest: w.csr})
	wantsFault(t, "a certificate for another key", err, "only for its own key")
	_, err = n4.calls.Handover(soon(t), leader, &peerv1.HandoverRequest{PublicKey: make([]byte, 32), Format: member.NewestFormat})
	wantsFault(t, "the keys, sealed to nothing", err, "key")
	_, err = n4.calls.Handover(soon(t), leader, &peerv1.HandoverRequest{PublicKey: make([]byte, 32), Format: member.NewestFormat})
	wantsFault(t, "the keys, again and again", err, "just received the keys")

	steal := operation(t, "read", "secret/data/x", &conclavev1.GetRequest{})
	seal := operation(t, "write", "sys/seal", &conclavev1.SealRequest{})
	share := operation(t, "write", "sys/unseal", &conclavev1.UnsealRequest{})
	operator := w.asOperator(t).certificate.Certificate[0]
	for name, c := range map[string]*peerv1.Call{
		"a read":                     {Certificate: operator, Ops: []*peerv1.Call_Op{steal}},
		"an order to seal":           {Certificate: operator, Ops: []*peerv1.Call_Op{seal}},
		"by the root token":          {Token: w.RootToken, Ops: []*peerv1.Call_Op{seal}},
		"an order behind a share":    {Certificate: operator, Ops: []*peerv1.Call_Op{share, seal}},
		"a share that is no message": {Ops: []*peerv1.Call_Op{{Verb: "write", Path: "sys/unseal"}}},
		"nothing":                    {},
		"an empty operation":         {Ops: []*peerv1.Call_Op{{}}},
		"a certificate that is none": {Certificate: []byte("x"), Ops: []*peerv1.Call_Op{steal}},
	} {
		b, err := proto.Marshal(c)
		if err != nil {
			t.Fatal(err)
		}
		r, err := n4.calls.Forward(soon(t), leader, &peerv1.ForwardRequest{Call: b, Proof: make([]byte, 32)})
		if err == nil {
			t.Errorf("%s in another's name is answered with %v", name, r)
		}
	}
	for _, s := range w.must("Sys.ListMembers", &conclavev1.ListMembersRequest{}).(*conclavev1.ListMembersResponse).Members {
		if s.Sealed && s.Id != "n4" {
			t.Errorf("%s is sealed", s.Id)
		}
	}
}

func operation(t *testing.T, verb, path string, in proto.Message) *peerv1.Call_Op {
	t.Helper()
	input, err := anypb.New(in)
	if err != nil {
		t.Fatal(err)
	}
	return &peerv1.Call_Op{Verb: verb, Path: path, Input: input}
}

func wantsFault(t *testing.T, what string, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("%s: %v; want %q", what, err, text)
	}
}
