package core_test

import (
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/auth/userpass"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// setFormat makes the cluster one in which a node of an earlier version runs.
func (s *stage) setFormat(format uint64) {
	s.Helper()
	change := fsm.Change{Name: fsm.Open("format"), Value: binary.BigEndian.AppendUint64(nil, format)}
	if verdict, err := s.node.Propose(s.Context(), fsm.Txn{Changes: []fsm.Change{change}}); err != nil || !verdict.Committed() {
		s.Fatal(verdict, err)
	}
}

func (s *stage) format() uint32 {
	s.Helper()
	status, err := s.core.Status(s.Context(), s.request(engine.Read, "sys/status", nil))
	if err != nil {
		s.Fatal(err)
	}
	return status.Format
}

// joins makes a node a member that knows the formats up to the given one.
func (s *stage) joins(node string, knows uint32) error {
	s.Helper()
	made := s.must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: node}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		s.Fatal(err)
	}
	_, err = s.do(s.request(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: node, CertificateRequest: request(s), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3", Format: knows,
	}))
	return err
}

// members answer which format they know, by their ids. Those that are missing do not answer.
type members struct {
	knows   map[string]uint32
	adopted map[string]uint32
}

func (m *members) ask(node string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	knows, ok := m.knows[node]
	if !ok {
		return nil, errors.New("it does not answer")
	}
	m.adopted[node] = max(m.adopted[node], in.Adopt)
	return &peerv1.FormatResponse{Newest: knows}, nil
}

// Format implements core.Peers.
func (n *alone) Epoch(context.Context, string) (uint64, error) {
	if n.epoch == 0 {
		return 0, errors.New("nobody answers")
	}
	return n.epoch, nil
}

func (n *alone) Format(_ context.Context, server string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	id, _, _ := strings.Cut(server, ".")
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.members.ask(id, in)
}

// What a member would misread is written when all members know it, and have made sure that nothing
// older starts on their data.
func TestFormatRisesWithTheLastMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := setUp(t).unseal()
		s.setFormat(1)
		if err := errors.Join(s.joins("n2", 0), s.joins("n3", member.NewestFormat)); err != nil {
			t.Fatal(err)
		}
		m := &s.node.members
		m.adopted = map[string]uint32{}
		defer s.runJobs()()
		after := func(what string, want uint32, knows map[string]uint32) {
			t.Helper()
			synctest.Wait()
			s.node.mu.Lock()
			m.knows = knows
			s.node.mu.Unlock()
			<-time.After(3 * time.Second)
			synctest.Wait()
			if got := s.format(); got != want {
				t.Errorf("%s the format is %d", what, got)
			}
		}
		after("with a member of the first release", 1, map[string]uint32{"n2": 1, "n3": member.NewestFormat})
		after("with a member that is down", 1, map[string]uint32{"n3": member.NewestFormat})
		s.node.mu.Lock()
		if len(m.adopted) != 2 || m.adopted["n2"]+m.adopted["n3"] != 0 {
			t.Errorf("adopted too early: %v", m.adopted)
		}
		s.node.before = func() { // somebody joins after the others were asked
			if err := s.joins("n4", 0); err != nil {
				t.Error(err)
			}
		}
		s.node.mu.Unlock()
		all := map[string]uint32{"n2": member.NewestFormat, "n3": member.NewestFormat}
		after("with a member that was not asked", 1, all)
		all = maps.Clone(all)
		all["n4"] = member.NewestFormat
		after("when all know it", member.NewestFormat, all)
		if got := slices.Collect(maps.Values(m.adopted)); !slices.Equal(got, []uint32{member.NewestFormat, member.NewestFormat, member.NewestFormat}) {
			t.Errorf("adopted %v", m.adopted)
		}
	})
}

// A node that would misread what is stored neither joins nor gets the keys, should it have been
// restored from an old disk.
func TestNodesOfAnEarlierFormat(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	refused := func(what string, err error) {
		t.Helper()
		if !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "install version") {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("a join", s.joins("n2", member.NewestFormat-1))
	if err := s.joins("n2", member.NewestFormat); err != nil {
		t.Error(err)
	}
	_, err := s.core.Handover(t.Context(), "n1", 1, &peerv1.HandoverRequest{PublicKey: make([]byte, 32)})
	refused("a handover", err)
}

// These were written without a look at the format, although nodes of format 1 misread them.
func TestCredentialsOfFormat2WaitForIt(t *testing.T) {
	t.Parallel()
	s := setUp(t, userpass.WeakEngine()).unseal()
	s.op(engine.Write, "sys/auth/userpass", `{"type": "userpass"}`)
	s.op(engine.Write, "auth/userpass/users/ann", `{"password": "violet sofa"}`)
	s.op(engine.Write, "sys/policies/password/p", `{"policy": "length = 20\nrule \"charset\" {\ncharset = \"0123456789\"\n}"}`)
	for path, input := range map[string]string{
		"auth/token/create":                `{"id": "my-token"}`,
		"auth/token/roles/web":             `{"path_suffix": "rev-1"}`,
		"auth/userpass/users/bob":          someHash,
		"auth/userpass/users/ann/password": someHash,
		"auth/userpass/config":             `{"password_policy": "p"}`,
	} {
		s.setFormat(1)
		if _, err := s.as("", engine.Write, path, input); !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "upgraded") {
			t.Errorf("%s: %v", path, err)
		}
		s.setFormat(2)
		s.op(engine.Write, path, input)
	}
}
