// Package clustertest runs a cluster in one process, over a network that tests can cut, hold and
// slow down.
package clustertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Cluster is nodes in one process. Net decides who can talk to whom.
type Cluster struct {
	Net   *wiretest.Net
	Nodes []*Node

	t         testing.TB
	began     time.Time
	configure []func(*cluster.Config)
	processes processes
}

// Node is a node and what a test needs around it. The embedded Node is replaced when it starts
// again.
type Node struct {
	*cluster.Node
	ID string
	// Address names the node in Cluster.Net. It is the ID, unless the node is a copy.
	Address string
	FSM     *fsm.FSM

	dir     string
	process *process
	stop    context.CancelFunc
	done    chan error // nil while the node is down
}

// New starts n nodes, the first of which has founded the cluster, and waits until all have a vote.
// The options change the configuration of every node each time it starts.
func New(t testing.TB, n int, options ...func(*cluster.Config)) *Cluster {
	t.Helper()
	c := &Cluster{t: t, began: time.Now(), Net: wiretest.New(), configure: options}
	t.TempDir() // registers the removal of all of them, which has to come after close
	t.Cleanup(c.close)
	for i := range n {
		id := fmt.Sprintf("n%d.1", i+1)
		c.Nodes = append(c.Nodes, &Node{ID: id, Address: id, dir: t.TempDir()})
		c.start(c.Nodes[i], i == 0)
	}
	for _, node := range c.Nodes {
		c.Admit(node.ID)
	}
	testwait.Eventually(t, func() error {
		voters := 0
		for _, s := range c.Leader().Servers() {
			if s.Voter && (s.Ready || s.Leader) {
				voters++
			}
		}
		if voters < n {
			return fmt.Errorf("%d of %d nodes have a vote", voters, n)
		}
		return nil
	})
	return c
}

// Join starts a new node with an empty disk and admits it.
func (c *Cluster) Join(id string) *Node {
	c.t.Helper()
	n := c.StartEmpty(id)
	c.Admit(id)
	return n
}

// StartEmpty starts a new node with an empty disk, which is no member yet.
func (c *Cluster) StartEmpty(id string) *Node {
	c.t.Helper()
	n := &Node{ID: id, Address: id, dir: c.t.TempDir()}
	c.Nodes = append(c.Nodes, n)
	c.start(n, false)
	return n
}

// Admit writes a member into the state, as a join does.
func (c *Cluster) Admit(id string) { c.Write(fsm.Txn{Changes: Admission(id)}) }

// Remove takes a member out of the state. The nodes that apply this reject its connections.
func (c *Cluster) Remove(id string) { c.Write(fsm.Txn{Changes: Removal(id)}) }

// Admission returns the changes of Admit.
func Admission(id string) []fsm.Change {
	return []fsm.Change{{Name: fsm.Open("members/" + id), Value: []byte(id)}, {Name: fsm.Open("removed/" + id)}}
}

// Removal returns the changes of Remove.
func Removal(id string) []fsm.Change {
	return []fsm.Change{{Name: fsm.Open("members/" + id)}, {Name: fsm.Open("removed/" + id), Value: []byte(id)}}
}

// IsRemoved reports whether a state has the removal of a member.
func IsRemoved(s *fsm.State, id string) bool {
	_, removed := s.Get(fsm.Open("removed/" + id))
	return removed
}

// Running reports whether the node has been started and not stopped since.
func (n *Node) Running() bool { return n.done != nil }

func roster(s *fsm.State) (members []cluster.Member) {
	for _, r := range s.Scan(fsm.Open("members/")) {
		members = append(members, cluster.Member{ID: string(r.Value)})
	}
	return members
}

// Write commits a transaction through whoever leads, however often that changes. It may commit it
// twice.
func (c *Cluster) Write(txn fsm.Txn) (v fsm.Verdict) {
	c.t.Helper()
	testwait.Eventually(c.t, func() (err error) {
		v, err = c.Leader().Propose(c.t.Context(), txn)
		return err
	})
	return v
}

// Leader waits for a leader that can commit and returns it.
func (c *Cluster) Leader() (leader *Node) {
	c.t.Helper()
	testwait.Eventually(c.t, func() error {
		for _, n := range c.Nodes {
			if n.done == nil || !n.IsLeader() {
				continue
			}
			// A read waits for the one before it, and each takes over a round trip of up to 500 ms.
			ctx, cancel := context.WithTimeout(c.t.Context(), 3*time.Second)
			b, err := n.ReadIndex(ctx)
			cancel()
			if err == nil && b.Leader == n.ID {
				leader = n
				return nil
			}
		}
		return errors.New("no leader")
	})
	return leader
}

// Followers returns the running nodes that do not lead.
func (c *Cluster) Followers() (followers []*Node) {
	leader := c.Leader()
	for _, n := range c.Nodes {
		if n.done != nil && n != leader {
			followers = append(followers, n)
		}
	}
	return followers
}

// Stop ends a node as SIGTERM does.
func (c *Cluster) Stop(n *Node) {
	c.t.Helper()
	if n.done == nil {
		return
	}
	n.stop()
	if err := <-n.done; err != nil {
		c.t.Errorf("%s: %s", n.ID, fault.Detail(err))
	}
	n.done = nil
	c.Net.Leave(n.Address)
}

// Kill ends a node without a word to the others.
func (c *Cluster) Kill(n *Node) {
	c.t.Helper()
	c.Net.Leave(n.Address)
	c.Stop(n)
}

// Start starts a node with the disk it had, unless it runs.
func (c *Cluster) Start(n *Node) {
	c.t.Helper()
	if n.done == nil {
		c.start(n, false)
	}
}

// Pause holds everything that a node sends and is sent, as if its process were stopped, until
// resume is called.
func (c *Cluster) Pause(n *Node) (resume func()) {
	from, to := c.Net.Hold(wiretest.Lane{From: n.Address}), c.Net.Hold(wiretest.Lane{To: n.Address})
	return func() {
		from()
		to()
	}
}

func (c *Cluster) start(n *Node, found bool) {
	c.t.Helper()
	n.FSM = fsm.New(fsm.Options{Fatal: c.fatal(n)})
	n.process = c.newProcess(n)
	cfg := cluster.Config{
		ID: n.ID, Dir: n.dir, FSM: n.FSM, Network: n.process, Roster: roster, Fatal: c.fatal(n), Logger: logger(n),
		Uptime: func() time.Duration { return time.Since(c.began) }, // follows virtual time
	}
	for _, f := range c.configure {
		f(&cfg)
	}
	var err error
	if n.Node, err = cluster.Open(cfg); err != nil {
		c.t.Fatalf("%s: %s", n.ID, fault.Detail(err))
	}
	n.process.node.Store(n.Node)
	if found {
		if err := n.Bootstrap(); err != nil {
			c.t.Fatalf("%s: %s", n.ID, fault.Detail(err))
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	node, done := n.Node, make(chan error, 1)
	n.stop, n.done = stop, done
	go func() { done <- node.Run(ctx) }()
}

func (c *Cluster) fatal(n *Node) func(error) {
	return func(err error) { c.t.Errorf("%s has to end: %s", n.ID, fault.Detail(err)) }
}

// logger writes to the file that CLUSTERTEST_LOG names, for whoever wonders what a test did.
func logger(n *Node) *slog.Logger {
	path := os.Getenv("CLUSTERTEST_LOG")
	if path == "" {
		return nil
	}
	f, err := os.OpenFile(filepath.Clean(path), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return nil
	}
	return slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: slog.LevelDebug})).With("node", n.Address)
}

// close ends the followers first, so that nobody hands over.
func (c *Cluster) close() {
	for _, n := range c.Nodes {
		if n.Running() && !n.IsLeader() {
			c.Stop(n)
		}
	}
	for _, n := range c.Nodes {
		c.Stop(n)
	}
}
