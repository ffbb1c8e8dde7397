package scenarios_test

import (
	"context"
	"errors"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest/scenario"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// hesitant is a leader whose caller gives up while it hands over.
type hesitant struct {
	*scenario.Node
	giveUp func()
}

func (n *hesitant) Transfer(ctx context.Context, _ string) (string, error) {
	n.giveUp()
	return "", ctx.Err()
}

func (n *hesitant) View(ctx context.Context) (*fsm.State, time.Time, error) {
	if ctx.Err() != nil {
		return nil, time.Time{}, ctx.Err()
	}
	return n.Node.View(ctx)
}

// The grant of a node that did not restart after all was taken back by the call that had just been
// given up, and so held up all other nodes for minutes.
func TestGrantThatIsNotUsedEnds(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	s.Node.RaftServers = []cluster.Server{{ID: "n1.1", Voter: true, Ready: true}, {ID: "n2.1", Voter: true, Ready: true}}
	ctx, giveUp := context.WithCancel(t.Context())
	s.Core.Join(&hesitant{s.Node, giveUp})
	if err := s.Core.Restarts.Request(ctx); err == nil {
		t.Fatal("a leader that did not hand over may restart")
	}
	if grant, _ := s.Node.FSM.State().Get(fsm.Open(state.OpenRestart)); len(grant.Value) > 0 {
		t.Error("the grant is still there")
	}
}

// A pod that is scaled away or replaced never returns to end its grant, which held up all other
// nodes for minutes.
func TestGrantOfARemovedNodeEnds(t *testing.T) {
	t.Parallel()
	s := scenario.New(t).Unseal()
	if err := errors.Join(joins(s, "n2", member.NewestFormat), joins(s, "n3", member.NewestFormat)); err != nil {
		t.Fatal(err)
	}
	servers := map[string]string{}
	for server, m := range member.All(s.Node.FSM.State()) {
		servers[m.Id] = server
		s.Node.RaftServers = append(s.Node.RaftServers, cluster.Server{ID: server, Voter: true, Ready: true})
	}
	request := func(node string) error {
		_, err := s.Core.Restarts.Answer(t.Context(), servers[node], &peerv1.RestartRequest{Boot: "boot"})
		return err
	}
	if err := request("n3"); err != nil || request("n2") == nil {
		t.Fatalf("the first request failed, or the second was granted too: %v", err)
	}
	s.Must(engine.Delete, "sys/members/n3", new(conclavev1.RemoveMemberRequest))
	if err := request("n2"); err != nil {
		t.Error(err)
	}
}
