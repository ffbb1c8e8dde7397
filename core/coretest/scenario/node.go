package scenario

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// Node is a coretest.Node with injectable faults. It also stands in for the other members, as
// core.Peers.
type Node struct {
	*coretest.Node
	// Mu guards Clock, BeforeCommit and Members in tests that change them while jobs run.
	Mu sync.Mutex

	// RunningSince is when the clock began to run. If it is zero, the clock stands still.
	RunningSince time.Time
	// AheadBy is how far the cluster's clock is ahead of the machines' clocks.
	AheadBy time.Duration
	// Full makes the disks full.
	Full bool
	// LastAlarm is the latest text of the alarm "changes-outside", which is empty once it is
	// cleared.
	LastAlarm atomic.Pointer[string]
	alarms    sync.Map

	// Latency is the time.Duration of each commit and read barrier, for tests in virtual time.
	Latency atomic.Int64
	// OnView is called once, when the next state is requested.
	OnView func()
	// BeforeCommit and AfterCommit are called once, around the next commit.
	BeforeCommit, AfterCommit func()
	// LostCommit is the error of the next commit, which still takes effect.
	LostCommit error
	// CommitErr fails every commit.
	CommitErr error

	// Leaderless makes the node know no leader.
	Leaderless bool
	// Elected makes the node a leader that does not serve until a request has waited for it.
	Elected bool
	// Hung makes another node the leader. By default that node never responds, and the channel
	// receives a value for each forwarded request.
	Hung chan struct{}
	// OnForward responds for that leader.
	OnForward func(context.Context, *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error)
	// OnLeaderGone is called before a forwarded request fails to connect.
	OnLeaderGone func()
	// OnStepDown is called when that leader receives a request. It responds shortly afterward.
	OnStepDown func()

	RaftServers []cluster.Server
	Members     Members
	// PeerEpoch is the epoch that other members report. If it is 0, they do not respond.
	PeerEpoch uint64
}

// Members are the storage formats of the other members, by node ID. A member that is missing does
// not respond.
type Members struct {
	Knows   map[string]uint32
	Adopted map[string]uint32
}

func (m *Members) ask(node string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	knows, ok := m.Knows[node]
	if !ok {
		return nil, errors.New("it does not answer")
	}
	m.Adopted[node] = max(m.Adopted[node], in.Adopt)
	return &peerv1.FormatResponse{Newest: knows}, nil
}

func (n *Node) awaitQuorum() {
	if latency := n.Latency.Load(); latency > 0 {
		<-time.After(time.Duration(latency))
	}
}

func (n *Node) Propose(ctx context.Context, txn fsm.Txn) (fsm.Verdict, error) {
	n.awaitQuorum()
	if n.CommitErr != nil {
		return fsm.Verdict{}, n.CommitErr
	}
	n.Mu.Lock()
	before := n.BeforeCommit
	n.BeforeCommit = nil
	n.Mu.Unlock()
	if before != nil {
		before()
	}
	verdict, err := n.Node.Propose(ctx, txn)
	if after := n.AfterCommit; after != nil {
		n.AfterCommit = nil
		after()
	}
	if lost := n.LostCommit; lost != nil {
		n.LostCommit = nil
		return fsm.Verdict{}, lost
	}
	return verdict, err
}

func (n *Node) View(context.Context) (*fsm.State, time.Time, error) {
	n.awaitQuorum()
	if view := n.OnView; view != nil {
		n.OnView = nil
		view()
	}
	if n.Elected { // or calls at the same time would race for nothing
		n.Elected = false
	}
	return n.Committed(), n.Now(), nil
}

func (n *Node) Now() time.Time {
	n.Mu.Lock()
	now := n.Clock
	n.Mu.Unlock()
	now = now.Add(-state.SetBack(n.FSM.State()))
	if !n.RunningSince.IsZero() {
		now = now.Add(time.Since(n.RunningSince))
	}
	return now
}

func (n *Node) Ahead() time.Duration {
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.AheadBy - state.SetBack(n.FSM.State())
}

func (n *Node) IsLeader() bool { return n.Hung == nil && !n.Elected }

func (n *Node) Servers() []cluster.Server { return n.RaftServers }

func (n *Node) Leader() string {
	if n.Leaderless {
		return ""
	}
	if n.Hung != nil {
		return "n3.1"
	}
	return "n1.1"
}

// AlarmText returns the text of an alarm, or "" if it is not raised.
func (n *Node) AlarmText(key string) string {
	stored, _ := n.alarms.Load(key)
	text, _ := stored.(string)
	return text
}

func (n *Node) Alarm(key, text string) {
	n.alarms.Store(key, text)
	if key == "changes-outside" {
		n.LastAlarm.Store(&text)
	}
}

func (n *Node) Epoch(context.Context, string) (uint64, error) {
	if n.PeerEpoch == 0 {
		return 0, errors.New("nobody answers")
	}
	return n.PeerEpoch, nil
}

func (n *Node) Format(_ context.Context, server string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	id, _, _ := strings.Cut(server, ".")
	n.Mu.Lock()
	defer n.Mu.Unlock()
	return n.Members.ask(id, in)
}

func (n *Node) Forward(ctx context.Context, _ string, message *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	if n.OnForward != nil {
		return n.OnForward(ctx, message)
	}
	if n.OnLeaderGone != nil {
		n.OnLeaderGone()
		return nil, fault.New(fault.Unavailable, "connection refused")
	}
	if n.OnStepDown != nil {
		n.OnStepDown()
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.Unknown, "the connection broke")
		case <-time.After(100 * time.Millisecond): // long enough to hear of the new leader
			return nil, fault.New(fault.Precondition, "answered")
		}
	}
	n.Hung <- struct{}{}
	<-ctx.Done()
	return nil, ctx.Err()
}

func (n *Node) Handover(ctx context.Context, _ string, _ *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func (n *Node) Restart(context.Context, string, *peerv1.RestartRequest) (*peerv1.RestartResponse, error) {
	return nil, fault.New(fault.Unavailable, "there is no other node")
}

func (n *Node) NextKey(context.Context, string, *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error) {
	return nil, fault.New(fault.Unavailable, "there is no other node")
}
