package core_test

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
)

// alone is a node to which things can happen.
type alone struct {
	*coretest.Node
	fsm   *fsm.FSM
	clock time.Time
	// running is since when the clock runs; zero means that it stands still.
	running time.Time
	// ahead is how far the clock is ahead of those of the machines.
	ahead time.Duration
	// before is called ahead of the next commit, to let something else happen first.
	before func()
	// after is called once the next commit is made, and before anybody hears of it.
	after func()
	// leaderless says that the node knows no leader.
	leaderless bool
	// full says that the disks are.
	full  bool
	alarm atomic.Pointer[string] // the last one that was raised or ended
	// epoch is what other members answer; 0 means that they are down.
	epoch uint64
	// view is called when a state is asked for next.
	view func()
	// lost is returned for the next commit, which is made nevertheless.
	lost error
	// down fails every commit.
	down    error
	servers []cluster.Server
	// hung is set when another node leads and answers nothing. It hears of each call.
	hung chan struct{}
	// succeed is called when the leader, another node, is found to be gone.
	succeed func()
	// elected is set while this node leads but does not serve yet. It does once somebody has waited
	// for that.
	elected bool
	// forwarded answers what goes to the leader, another node.
	forwarded func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)
	// stepDown is called when the leader, another node, is told to let another lead, and answers
	// after that.
	stepDown func()
	members  members
	// mu guards clock, before and members in tests that change them while jobs run.
	mu sync.Mutex
}

func (n *alone) Propose(ctx context.Context, txn fsm.Txn) (fsm.Verdict, error) {
	if n.down != nil {
		return fsm.Verdict{}, n.down
	}
	n.mu.Lock()
	before := n.before
	n.before = nil
	n.mu.Unlock()
	if before != nil {
		before()
	}
	verdict, err := n.Node.Propose(ctx, txn)
	if after := n.after; after != nil {
		n.after = nil
		after()
	}
	if lost := n.lost; lost != nil {
		n.lost = nil
		return fsm.Verdict{}, lost
	}
	return verdict, err
}

func (n *alone) View(context.Context) (*fsm.State, time.Time, error) {
	if view := n.view; view != nil {
		n.view = nil
		view()
	}
	if n.elected { // or calls at the same time would race for nothing
		n.elected = false
	}
	return n.fsm.State(), n.Now(), nil
}

func (n *alone) Now() time.Time {
	n.mu.Lock()
	now := n.clock
	n.mu.Unlock()
	now = now.Add(-state.SetBack(n.fsm.State()))
	if !n.running.IsZero() {
		now = now.Add(time.Since(n.running))
	}
	return now
}

func (n *alone) Ahead() time.Duration      { return n.ahead - state.SetBack(n.fsm.State()) }
func (n *alone) IsLeader() bool            { return n.hung == nil && !n.elected }
func (n *alone) Servers() []cluster.Server { return n.servers }

func (n *alone) Placement() []placement.Node { return nil }

func (n *alone) Leader() string {
	if n.leaderless {
		return ""
	}
	if n.hung != nil {
		return "n3.1"
	}
	return "n1.1"
}
