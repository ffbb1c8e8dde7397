package scenarios_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

func formatOf(s *scenario.Stage) uint32 {
	s.Helper()
	status, err := s.Core.Status(s.Context(), s.Request(engine.Read, "sys/status", nil))
	if err != nil {
		s.Fatal(err)
	}
	return status.Format
}

// joins makes a node a member that knows the formats up to the given one.
func joins(s *scenario.Stage, node string, knows uint32) error {
	s.Helper()
	made := s.Must(engine.Write, "sys/join-tokens", &conclavev1.CreateJoinTokenRequest{NodeId: node}).(*conclavev1.CreateJoinTokenResponse)
	token, err := member.ParseJoinToken(made.Token)
	if err != nil {
		s.Fatal(err)
	}
	_, err = s.Do(s.Request(engine.Write, "sys/join", &conclavev1.JoinRequest{
		Secret: token.Secret, NodeId: node, CertificateRequest: scenario.CSR(s), PeerAddress: "i:1", ApiAddress: "i:2", GossipAddress: "i:3", Format: knows,
	}))
	return err
}

// What a member would misread is written when all members know it, and have made sure that nothing
// older starts on their data.
func TestFormatRisesWithTheLastMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := scenario.New(t).Unseal()
		s.SetFormat(1)
		if err := errors.Join(joins(s, "n2", 1), joins(s, "n3", member.NewestFormat)); err != nil {
			t.Fatal(err)
		}
		m := &s.Node.Members
		m.Adopted = map[string]uint32{}
		defer s.RunJobs()()
		after := func(what string, want uint32, knows map[string]uint32) {
			t.Helper()
			synctest.Wait()
			s.Node.Mu.Lock()
			m.Knows = knows
			s.Node.Mu.Unlock()
			<-time.After(3 * time.Second)
			synctest.Wait()
			if got := formatOf(s); got != want {
				t.Errorf("%s the format is %d", what, got)
			}
		}
		after("with a member of the first release", 1, map[string]uint32{"n2": 1, "n3": member.NewestFormat})
		after("with a member that is down", 1, map[string]uint32{"n3": member.NewestFormat})
		s.Node.Mu.Lock()
		if len(m.Adopted) != 2 || m.Adopted["n2"]+m.Adopted["n3"] != 0 {
			t.Errorf("adopted too early: %v", m.Adopted)
		}
		s.Node.BeforeCommit = func() { // somebody joins after the others were asked
			if err := joins(s, "n4", 1); err != nil {
				t.Error(err)
			}
		}
		s.Node.Mu.Unlock()
		all := map[string]uint32{"n2": member.NewestFormat, "n3": member.NewestFormat}
		after("with a member that was not asked", 1, all)
		all = maps.Clone(all)
		all["n4"] = member.NewestFormat
		after("when all know it", member.NewestFormat, all)
		if got := slices.Collect(maps.Values(m.Adopted)); !slices.Equal(got, []uint32{member.NewestFormat, member.NewestFormat, member.NewestFormat}) {
			t.Errorf("adopted %v", m.Adopted)
		}
	})
}

// A node that would misread what is stored neither joins nor gets the keys, should it have been
// restored from an old disk.
func TestNodesOfAnEarlierFormat(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	refused := func(what string, err error) {
		t.Helper()
		if !fault.Is(err, fault.Precondition) || !strings.Contains(err.Error(), "install version") {
			t.Errorf("%s: %v", what, err)
		}
	}
	refused("a join", joins(s, "n2", member.NewestFormat-1))
	if err := joins(s, "n2", member.NewestFormat); err != nil {
		t.Error(err)
	}
	_, err := s.Core.Handover(t.Context(), "n1", 1, &peerv1.HandoverRequest{PublicKey: make([]byte, 32)})
	refused("a handover", err)
}
