package clustertest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/fsm"
)

// process is one run of a node, and its network. It admits connections as a server's peer port
// does: it rejects removed members and copies. The recorded address of a member is its ID.
type process struct {
	wire.Network
	cluster     *Cluster
	id, address string
	number      copies.Process
	copies      *copies.Registry
	state       *fsm.FSM
	node        atomic.Pointer[cluster.Node]
}

// processes has the latest process at each address.
type processes struct {
	mu        sync.Mutex
	byAddress map[string]*process
}

func (c *Cluster) newProcess(n *Node) *process {
	p := &process{cluster: c, id: n.ID, address: n.Address, state: n.FSM}
	_, _ = rand.Read(p.number[:])
	p.copies = copies.New(func(member string) string { return member }, p.identify)
	c.processes.mu.Lock()
	defer c.processes.mu.Unlock()
	if c.processes.byAddress == nil {
		c.processes.byAddress = map[string]*process{}
	}
	c.processes.byAddress[p.address] = p
	p.Network = c.Net.Join(p.address)
	return p
}

func (ps *processes) at(address string) *process {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.byAddress[address]
}

// of returns the processes of a member, that at its recorded address first.
func (ps *processes) of(id string) (found []*process) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	for _, address := range slices.Sorted(maps.Keys(ps.byAddress)) {
		if p := ps.byAddress[address]; p.id == id {
			found = append(found, p)
		}
	}
	return found
}

func (p *process) reaches(other *process) bool {
	all := &p.cluster.processes
	bothRun := all.at(p.address) == p && all.at(other.address) == other
	return bothRun && p.cluster.Net.Reaches(p.address, other.address)
}

func (p *process) identify(_ context.Context, _, address string) (copies.Process, error) {
	if other := p.cluster.processes.at(address); other != nil && p.reaches(other) {
		return other.number, nil
	}
	return copies.Process{}, errors.New("no process responds")
}

// rejects reports whether a member is removed and Raft no longer counts its vote.
func (p *process) rejects(member string) bool {
	if !IsRemoved(p.state.State(), member) {
		return false
	}
	node := p.node.Load()
	return node == nil || !slices.ContainsFunc(node.Servers(), func(s cluster.Server) bool { return s.ID == member && s.Voter })
}

// Dial implements wire.Network.
func (p *process) Dial(ctx context.Context, member, protocol string) (net.Conn, error) {
	for _, other := range p.cluster.processes.of(member) {
		if p.reaches(other) {
			return p.dialProcess(ctx, other, protocol)
		}
	}
	conn, err := p.Network.Dial(ctx, member, protocol) // fails as the network does
	if err == nil && p.cluster.processes.at(member) != nil {
		_ = conn.Close() // the member became reachable during the handshake, and has not admitted it
		return p.Dial(ctx, member, protocol)
	}
	return conn, err
}

func (p *process) dialProcess(ctx context.Context, other *process, protocol string) (net.Conn, error) {
	if p.rejects(other.id) || other.rejects(p.id) {
		return nil, fmt.Errorf("%s or %s was removed", p.id, other.id)
	}
	s := &stream{from: p, to: other}
	s.outbound, s.inbound = s.connectionWith(other), s.connectionWith(p)
	s.outbound.Dialed = true
	err := p.copies.Admit(ctx, s.outbound)
	if err == nil {
		err = other.copies.Admit(ctx, s.inbound)
	}
	var conn net.Conn
	if err == nil {
		conn, err = p.Network.Dial(ctx, other.address, protocol)
	}
	if err != nil {
		_ = s.Close()
		return nil, err
	}
	s.open(conn)
	if p.cluster.processes.at(other.address) != other {
		_ = s.Close()
		return nil, fmt.Errorf("%s restarted during the handshake", other.id)
	}
	return s, nil
}

// stream is the opening end of a connection, which stands for it in the registries of both ends.
type stream struct {
	net.Conn
	from, to          *process
	outbound, inbound *copies.Connection

	mu     sync.Mutex
	closed bool
}

func (s *stream) connectionWith(p *process) *copies.Connection {
	return &copies.Connection{
		Member: p.id, Process: p.number, Address: p.address,
		Established: func() bool { return s.from.reaches(s.to) },
		Close:       s.disconnect,
	}
}

func (s *stream) open(conn net.Conn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Conn = conn
	if s.closed {
		_ = conn.Close()
	}
}

func (s *stream) disconnect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.Conn != nil {
		_ = s.Conn.Close()
	}
}

func (s *stream) Close() error {
	s.disconnect()
	s.from.copies.Release(s.outbound)
	s.to.copies.Release(s.inbound)
	return nil
}

// Duplicates returns the members of which two processes connect to the node.
func (n *Node) Duplicates() []copies.Duplicate { return n.process.copies.Duplicates() }
