// Package wiretest is a network of members in memory whose links a test can cut, slow down and
// hold.
//
// It behaves as TCP does: what is held or delayed arrives later and in order, it is never lost.
// Only a cut, or a member that leaves, breaks streams. All waiting is on channels and timers, so it
// also runs in the virtual time of testing/synctest.
package wiretest

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/cluster/wire"
)

// Kind tells the two directions of a stream apart.
type Kind uint8

// A stream carries requests from the member that opened it, and answers back.
const (
	Both Kind = iota
	Requests
	Answers
)

// Lane selects traffic. Empty fields match everything.
type Lane struct {
	From, To string
	Protocol string
	Kind     Kind
}

func (l Lane) covers(o Lane) bool {
	return (l.From == "" || l.From == o.From) && (l.To == "" || l.To == o.To) &&
		(l.Protocol == "" || l.Protocol == o.Protocol) && (l.Kind == Both || l.Kind == o.Kind)
}

// rule holds or delays a lane.
type rule struct {
	lane  Lane
	hold  bool
	delay time.Duration
}

// Net is the network. The zero value is not usable; see New.
type Net struct {
	mu      sync.Mutex
	members map[string]*member
	cut     map[[2]string]bool
	rules   map[*rule]bool
	pipes   map[*pipe]bool
	changed chan struct{} // closed and replaced when cut, rules or members change
}

// New returns a network without members.
func New() *Net {
	return &Net{
		members: map[string]*member{}, cut: map[[2]string]bool{}, rules: map[*rule]bool{},
		pipes: map[*pipe]bool{}, changed: make(chan struct{}),
	}
}

// Join adds a member, or starts it again: streams of its earlier life break. A second process of a
// member joins as "ID@ADDRESS", and is authenticated as ID.
func (n *Net) Join(id string) wire.Network {
	n.Leave(id)
	n.mu.Lock()
	defer n.mu.Unlock()
	m := &member{net: n, id: id, accept: map[string]chan wire.Stream{}}
	n.members[id] = m
	n.wake()
	return m
}

// Member returns the network as a member that has joined sees it.
func (n *Net) Member(id string) wire.Network {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.members[id]
}

// Leave takes a member away as a crash would: its streams break and nobody reaches it.
func (n *Net) Leave(id string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.members, id)
	n.breakStreams(func(from, to string) bool { return from == id || to == id })
}

// Cut separates two members at once and for both to see: their streams break and new ones are
// refused.
func (n *Net) Cut(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[[2]string{a, b}], n.cut[[2]string{b, a}] = true, true
	n.breakStreams(func(from, to string) bool { return n.cut[[2]string{from, to}] })
}

// Uncut reverses Cut for two members.
func (n *Net) Uncut(a, b string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.cut, [2]string{a, b})
	delete(n.cut, [2]string{b, a})
	n.wake()
}

// Reaches reports whether two members have joined and are not cut from each other.
func (n *Net) Reaches(from, to string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.members[from] != nil && n.members[to] != nil && !n.cut[[2]string{from, to}]
}

// Isolate cuts a member from all others.
func (n *Net) Isolate(id string) {
	for _, other := range n.ids() {
		if other != id {
			n.Cut(id, other)
		}
	}
}

// Partition cuts members of different groups from each other. Who is in no group is not touched.
func (n *Net) Partition(groups ...[]string) {
	for i, group := range groups {
		for _, others := range groups[i+1:] {
			for _, a := range group {
				for _, b := range others {
					n.Cut(a, b)
				}
			}
		}
	}
}

// Hold keeps what is sent on a lane until release is called or the network heals. Held in one
// direction only, it is a one-way partition. Opening a stream waits while either direction between
// the two members is held for Both kinds.
func (n *Net) Hold(lane Lane) (release func()) { return n.add(&rule{lane: lane, hold: true}) }

// Delay makes everything sent on a lane from now on arrive later. The delays of several rules add
// up.
func (n *Net) Delay(lane Lane, by time.Duration) (release func()) {
	return n.add(&rule{lane: lane, delay: by})
}

// Heal ends all cuts, holds and delays.
func (n *Net) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
	clear(n.rules)
	n.apply()
}

func (n *Net) ids() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	ids := make([]string, 0, len(n.members))
	for id := range n.members {
		ids = append(ids, id)
	}
	return ids
}

func (n *Net) add(r *rule) (release func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.rules[r] = true
	n.apply()
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.rules, r)
		n.apply()
	}
}

// apply tells every pipe which rules hold for it now. The caller has the lock.
func (n *Net) apply() {
	for p := range n.pipes {
		p.rule(n.state(p.lane))
	}
	n.wake()
}

func (n *Net) state(lane Lane) (held bool, delay time.Duration) {
	for r := range n.rules {
		if r.lane.covers(lane) {
			held = held || r.hold
			delay += r.delay
		}
	}
	return held, delay
}

func (n *Net) breakStreams(match func(from, to string) bool) {
	for p := range n.pipes {
		if match(p.lane.From, p.lane.To) {
			p.fail(errReset)
			delete(n.pipes, p)
		}
	}
	n.wake()
}

func (n *Net) wake() {
	close(n.changed)
	n.changed = make(chan struct{})
}

// member is the network as one member sees it.
type member struct {
	net    *Net
	id     string
	accept map[string]chan wire.Stream // guarded by net.mu
}

// backlog is how many streams may wait for Accept, as a listening socket has it.
const backlog = 64

func (m *member) Accept(protocol string) <-chan wire.Stream {
	m.net.mu.Lock()
	defer m.net.mu.Unlock()
	return m.listener(protocol)
}

func (m *member) listener(protocol string) chan wire.Stream {
	if m.accept[protocol] == nil {
		m.accept[protocol] = make(chan wire.Stream, backlog)
	}
	return m.accept[protocol]
}

func (m *member) Dial(ctx context.Context, peer, protocol string) (net.Conn, error) {
	if err := m.net.travel(ctx, m.id, peer, protocol); err != nil {
		return nil, err
	}
	n := m.net
	n.mu.Lock()
	defer n.mu.Unlock()
	to := n.members[peer]
	if n.members[m.id] != m || to == nil || n.cut[[2]string{m.id, peer}] {
		return nil, fmt.Errorf("dial %s: %w", peer, errRefused)
	}
	listener := to.listener(protocol)
	if len(listener) == backlog { // checked first, because the network keeps a stream until it is closed
		return nil, fmt.Errorf("dial %s: nobody accepts %s streams: %w", peer, protocol, errRefused)
	}
	near, far := n.stream(m.id, peer, protocol)
	identity, _, _ := strings.Cut(m.id, "@")
	listener <- wire.Stream{Conn: far, Peer: identity}
	return near, nil
}

// travel waits as long as a handshake takes: for ever while a direction is held, else for both
// delays.
func (n *Net) travel(ctx context.Context, from, to, protocol string) error {
	for {
		n.mu.Lock()
		there, wait := n.handshake(Lane{From: from, To: to, Protocol: protocol})
		back, more := n.handshake(Lane{From: to, To: from, Protocol: protocol})
		changed := n.changed
		n.mu.Unlock()
		var done <-chan time.Time
		switch {
		case there || back:
		case wait+more == 0:
			return nil
		default:
			timer := time.NewTimer(wait + more)
			defer timer.Stop()
			done = timer.C
		}
		select {
		case <-done:
			return nil
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("dial %s: %w", to, ctx.Err())
		}
	}
}

// handshake is state for packets that are neither request nor answer.
func (n *Net) handshake(lane Lane) (held bool, delay time.Duration) {
	for r := range n.rules {
		if r.lane.Kind == Both && r.lane.covers(lane) {
			held = held || r.hold
			delay += r.delay
		}
	}
	return held, delay
}

// stream makes the two ends of a stream. The caller has the lock.
func (n *Net) stream(from, to, protocol string) (near, far *conn) {
	out := newPipe(n, Lane{From: from, To: to, Protocol: protocol, Kind: Requests})
	back := newPipe(n, Lane{From: to, To: from, Protocol: protocol, Kind: Answers})
	return &conn{in: back, out: out, local: from, remote: to}, &conn{in: out, out: back, local: to, remote: from}
}
