// Package coretest runs a core in the test's own process, on a node without Raft and without a
// network: for tests that ask what core decides, as often and as fast as they can.
package coretest

import (
	"context"
	"crypto/x509"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
)

// Node is the only member of a cluster, and so its leader. What it proposes is agreed on at once.
// Its clock stands still until the test sets it.
type Node struct {
	FSM   *fsm.FSM
	Clock time.Time

	mu    sync.Mutex
	index uint64
}

// Index is that of the newest entry of the log.
func (n *Node) Index() uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.index
}

// Adopt continues the log after an index, for a state that was copied from another node.
func (n *Node) Adopt(index uint64) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index = max(n.index, index)
}

func (n *Node) Propose(_ context.Context, txn fsm.Txn) (fsm.Verdict, error) {
	data, err := fsm.Encode([]fsm.Txn{txn})
	if err != nil {
		return fsm.Verdict{}, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.index++
	out := n.FSM.Apply(&raft.Log{Index: n.index, Type: raft.LogCommand, Data: data})
	return out.([]fsm.Verdict)[0], nil
}

func (n *Node) View(context.Context) (*fsm.State, time.Time, error) {
	return n.Committed(), n.Now(), nil
}

// Committed waits for an entry that is being applied, as a read barrier does.
func (n *Node) Committed() *fsm.State {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.FSM.State()
}

func (n *Node) StaleView() (*fsm.State, time.Time, time.Duration, error) {
	return n.FSM.State(), n.Now(), 0, nil
}
func (n *Node) Transfer(context.Context, string) (string, error) { return n.Leader(), nil }
func (n *Node) Now() time.Time                                   { return n.Clock }
func (n *Node) Ahead() time.Duration                             { return 0 }
func (n *Node) Leader() string                                   { return "n1.1" }
func (n *Node) IsLeader() bool                                   { return true }
func (n *Node) Serving() error                                   { return nil }
func (n *Node) ReadFailure() error                               { return nil }
func (n *Node) Servers() []cluster.Server                        { return nil }
func (n *Node) Placement() []placement.Node                      { return nil }
func (n *Node) Progress() cluster.Progress                       { return cluster.Progress{} }
func (n *Node) Alarm(string, string)                             {}
func (n *Node) ActiveAlarms() []cluster.Alarm                    { return nil }
func (n *Node) Shred(uint64) error                               { return nil }

// Init makes the core, which has joined its node, a cluster with the shares of three holders. Two
// of them unseal it.
func Init(ctx context.Context, c *core.Core, authority *ca.Authority) (*conclavev1.InitResponse, error) {
	request, err := Request()
	if err != nil {
		return nil, err
	}
	return c.Init(ctx, core.InitConfig{
		Authority: authority, GossipKey: make([]byte, 32),
		Member:  &peerv1.MemberRecord{Id: "n1", Incarnation: 1, PeerAddress: "h:1", ApiAddress: "h:2", GossipAddress: "h:3"},
		Request: &conclavev1.InitRequest{Shares: 3, Threshold: 2, CertificateRequest: request},
	})
}

// Request asks for a certificate with a new key, which is forgotten: who calls core says which
// certificate was proved.
func Request() ([]byte, error) {
	key, err := ca.NewKey()
	if err != nil {
		return nil, err
	}
	return ca.Request(key)
}

// Unseal gives the core two of its shares.
func Unseal(ctx context.Context, c *core.Core, init *conclavev1.InitResponse) error {
	operator, err := x509.ParseCertificate(init.Certificate)
	if err != nil {
		return err
	}
	for _, share := range init.Shares[:2] {
		r := &core.Request{ID: state.NewID(), Edge: "test", Certificate: operator, Ops: []core.Op{
			{Verb: engine.Write, Path: "sys/unseal", Input: &conclavev1.UnsealRequest{Share: share}},
		}}
		if _, err := c.Unseal(ctx, r); err != nil {
			return err
		}
	}
	return nil
}
