package core_test

import (
	"context"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// hesitant is a leader whose caller gives up while it hands over.
type hesitant struct {
	*alone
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
	return n.alone.View(ctx)
}

// The grant of a node that did not restart after all was taken back by the call that had just been
// given up, and so held up all other nodes for minutes.
func TestGrantThatIsNotUsedEnds(t *testing.T) {
	t.Parallel()
	s := setUp(t).unseal()
	s.node.servers = []cluster.Server{{ID: "n1.1", Voter: true, Ready: true}, {ID: "n2.1", Voter: true, Ready: true}}
	ctx, giveUp := context.WithCancel(t.Context())
	s.core.Join(&hesitant{s.node, giveUp})
	if err := s.core.Restarts.Request(ctx); err == nil {
		t.Fatal("a leader that did not hand over may restart")
	}
	if grant, _ := s.node.fsm.State().Get(fsm.Open(state.OpenRestart)); len(grant.Value) > 0 {
		t.Error("the grant is still there")
	}
}
