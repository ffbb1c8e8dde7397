package scenarios_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/kubeapi"
	"github.com/conclave-secrets/conclave/internal/kubeapi/kubeapitest"
)

// node is a leader that has last heard from the other members as seen says, or else just now.
type node struct {
	*coretest.Node
	seen map[string]time.Duration
}

func (n *node) Servers() (all []cluster.Server) {
	for server, m := range member.All(n.FSM.State()) {
		all = append(all, cluster.Server{ID: server, Voter: true, Leader: m.Id == "n1", Seen: n.seen[m.Id]})
	}
	return all
}

type joinStage struct {
	*coretest.Stage
	leader *node
	api    *kubeapitest.API
}

func setUp(t *testing.T) *joinStage {
	t.Parallel()
	s := &joinStage{leader: &node{seen: map[string]time.Duration{}}, api: kubeapitest.Start(t)}
	s.Stage = coretest.New(t, coretest.Options{Wrap: func(n *coretest.Node) (domain.Node, core.Peers) {
		s.leader.Node = n
		return s.leader, nil
	}}).Unseal()
	s.Core.JoinRule.Review = s.api.Client.Review
	return s
}

func joinRule(nodes ...string) *conclavev1.JoinRule {
	return &conclavev1.JoinRule{ServiceAccountNamespace: "vault", ServiceAccountName: "nodes", NodeIds: nodes}
}

func (s *joinStage) try(verb engine.Verb, path string, in proto.Message) error {
	_, err := s.Do(s.Request(verb, path, in))
	return err
}

func (s *joinStage) anonymous(path string, in proto.Message) (proto.Message, error) {
	r := s.Request(engine.Write, path, in)
	r.Certificate = nil
	return s.Do(r)
}

func (s *joinStage) propose(r *conclavev1.JoinRule) (id string) {
	return s.Must(engine.Write, "sys/join-rule/attempt", r).(*conclavev1.JoinRuleConsentStatus).Nonce
}

func (s *joinStage) share(id string, n int) error {
	_, err := s.anonymous("sys/join-rule/update", &conclavev1.CeremonyShare{Nonce: id, Key: string(s.Init.Shares[n])})
	return err
}

func (s *joinStage) agree(r *conclavev1.JoinRule) *joinStage {
	id := s.propose(r)
	s.expect(errors.Join(s.share(id, 0), s.share(id, 1)), "")
	return s
}

// expect checks that an error contains a text, or that there is none.
func (s *joinStage) expect(err error, text string) {
	s.Helper()
	if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
		s.Fatalf("got the error %v, want %q", err, text)
	}
}

func (s *joinStage) request(id, token string) *conclavev1.JoinRequest {
	request, err := coretest.Request()
	s.expect(err, "")
	return &conclavev1.JoinRequest{
		Secret: token, NodeId: id, CertificateRequest: request, PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3", Format: member.NewestFormat,
	}
}

func pod(name, uid string) kubeapi.Pod {
	return kubeapi.Pod{Namespace: "vault", ServiceAccount: "nodes", Name: name, UID: uid}
}

func (s *joinStage) join(name, uid string) error {
	_, err := s.anonymous("sys/join", s.request(name, s.api.Token(pod(name, uid), "conclave-join")))
	return err
}

func (s *joinStage) members() (servers []string) {
	for server := range member.All(s.Node.FSM.State()) {
		servers = append(servers, server)
	}
	slices.Sort(servers)
	return servers
}

const notAdmitted = "no join rule admits"

func TestRuleNeedsConsent(t *testing.T) {
	s := setUp(t)
	s.expect(s.join("p-0", "a"), notAdmitted)
	s.expect(s.try(engine.Write, "sys/join-rule/attempt", &conclavev1.JoinRule{ServiceAccountNamespace: "*", ServiceAccountName: "x", NodeIds: []string{"a"}}), "exact names")
	_, err := s.anonymous("sys/join-rule/attempt", joinRule("p-0"))
	if !fault.Is(err, fault.Unauthenticated) {
		t.Fatalf("an anonymous proposal: %v", err)
	}

	first := s.propose(joinRule("p-0"))
	s.expect(s.share(first, 0), "")
	s.expect(s.join("p-0", "a"), notAdmitted)
	s.expect(s.try(engine.Write, "sys/join-rule/attempt", joinRule("p-1")), "already in progress")

	// A share does not carry over to another rule.
	s.Must(engine.Delete, "sys/join-rule/attempt", new(conclavev1.Nothing))
	second := s.propose(joinRule("p-1", "p-2"))
	if s.share(first, 1) == nil {
		t.Fatal("a share for a withdrawn rule was accepted")
	}
	s.expect(s.share(second, 1), "")
	s.expect(s.join("p-1", "a"), notAdmitted)
	s.expect(s.share(second, 2), "")
	s.expect(s.join("p-0", "a"), notAdmitted)
	s.expect(s.join("p-1", "a"), "")

	s.Must(engine.Delete, "sys/join-rule", new(conclavev1.Nothing))
	s.expect(s.join("p-2", "b"), notAdmitted)
}

func TestOtherTokensJoinNothing(t *testing.T) {
	s := setUp(t).agree(joinRule("p-0", "p-1"))
	token := func(change func(*kubeapi.Pod)) string {
		p := pod("p-0", "a")
		change(&p)
		return s.api.Token(p, "conclave-join")
	}
	good := token(func(*kubeapi.Pod) {})
	// The claims say what the rule wants, but Kubernetes attributes the token to another pod.
	disguised := good + "x"
	s.api.Attribute(disguised, pod("p-1", "b"), "conclave-join")
	for name, secret := range map[string]string{
		"another namespace": token(func(p *kubeapi.Pod) { p.Namespace = "other" }),
		"another account":   token(func(p *kubeapi.Pod) { p.ServiceAccount = "default" }),
		"another pod":       token(func(p *kubeapi.Pod) { p.Name = "p-1" }),
		"no pod":            token(func(p *kubeapi.Pod) { p.UID = "" }),
		"another audience":  s.api.Token(pod("p-0", "a"), "conclave"),
		"forged":            good + "y",
		"disguised":         disguised,
		"garbage":           "a.b.c",
	} {
		if _, err := s.anonymous("sys/join", s.request("p-0", secret)); !fault.Is(err, fault.Unauthenticated) {
			t.Errorf("%s: %v", name, err)
		}
	}
	s.expect(s.join("p-2", "c"), notAdmitted)
	review := s.Core.JoinRule.Review
	s.Core.JoinRule.Review = func(context.Context, string, string) (kubeapi.Pod, error) { return pod("p-0", "a"), errors.New("down") }
	s.expect(s.join("p-0", "a"), "cannot verify")
	if got := s.members(); len(got) != 1 {
		t.Fatalf("the members are %v", got)
	}
	s.Core.JoinRule.Review = review
	s.expect(s.join("p-0", "a"), "")
}

func TestLostResponseIsRepeated(t *testing.T) {
	s := setUp(t).agree(joinRule("p-0"))
	in := s.request("p-0", s.api.Token(pod("p-0", "a"), "conclave-join"))
	first, err := s.anonymous("sys/join", in)
	s.expect(err, "")
	second, err := s.anonymous("sys/join", in)
	s.expect(err, "")
	if a, b := first.(*conclavev1.JoinResponse), second.(*conclavev1.JoinResponse); a.Incarnation != b.Incarnation || len(b.GossipKey) == 0 {
		t.Errorf("the incarnations are %d and %d", a.Incarnation, b.Incarnation)
	}
}

func TestOnlySilentMembersAreReplaced(t *testing.T) {
	s := setUp(t).agree(joinRule("n1", "p-0", "p-1"))
	s.expect(errors.Join(s.join("p-0", "a"), s.join("p-1", "b")), "")
	before := s.members()
	s.expect(s.join("n1", "new"), "still running")
	s.expect(s.join("p-0", "new"), "still running")
	s.leader.seen["p-0"], s.leader.seen["p-1"] = time.Minute, time.Minute
	s.expect(s.join("p-0", "new"), "no quorum")
	s.leader.seen["p-1"] = 0
	s.expect(s.join("p-0", "a"), "already joined") // a copy of the member's own token

	s.leader.seen["p-0"] = -1 // a new leader has heard from nobody
	s.expect(s.join("p-0", "new"), "still running")
	if !slices.Equal(before, s.members()) {
		t.Fatalf("the members changed to %v", s.members())
	}
	s.Node.Clock = s.Node.Clock.Add(6 * time.Second)
	s.expect(s.join("p-0", "new"), "")
	if after := s.members(); len(after) != 3 || after[1] == before[1] {
		t.Errorf("the members were %v and are %v", before, after)
	}
}

func TestRemovedNodeNeedsAdmission(t *testing.T) {
	s := setUp(t).agree(joinRule("p-0"))
	nothing := new(conclavev1.Nothing)
	for range 2 { // an admission does not cover the next removal
		s.expect(s.join("p-0", "a"), "")
		s.expect(s.try(engine.Write, "sys/join-rule/admit/p-0", nothing), "is a member")
		s.Must(engine.Delete, "sys/members/p-0", new(conclavev1.RemoveMemberRequest))
		s.agree(joinRule("p-0"))
		s.expect(s.join("p-0", "b"), "join-rule admit p-0")
		if got := s.Must(engine.Read, "sys/join-rule", nothing).(*conclavev1.JoinRuleStatus).RemovedNodeIds; !slices.Equal(got, []string{"p-0"}) {
			t.Errorf("the removed nodes are %v", got)
		}
		s.Must(engine.Write, "sys/join-rule/admit/p-0", nothing)
	}
}

func TestRetiredNodeJoinsAgain(t *testing.T) {
	s := setUp(t).agree(joinRule("p-0"))
	s.expect(s.join("p-0", "a"), "")
	s.expect(s.Core.JoinRule.Retire(t.Context(), "p-0"), "still running")
	s.leader.seen["p-0"] = time.Minute
	s.expect(s.Core.JoinRule.Retire(t.Context(), "p-0"), "")
	if got := s.members(); len(got) != 1 {
		t.Fatalf("the members are %v", got)
	}
	s.expect(s.join("p-0", "a"), "")
}
