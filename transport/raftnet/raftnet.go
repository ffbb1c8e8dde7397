// Package raftnet carries everything that the members of a cluster say to each other over one port.
//
// A connection is mutual TLS; its ALPN protocol tells what it is for. The other end is known by its
// certificate and is named by its server id, "n1.17". Who is allowed no more loses their
// connections within a second.
package raftnet

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/copies"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/transport/mtls"
)

// GRPC is the protocol of calls between members.
const GRPC = "h2"

// prefix marks our own protocols in ALPN.
const prefix = "conclave/"

const (
	handshakeTime = 10 * time.Second
	// handshakes bounds those in progress, from whomever. The oldest gives way: a member's takes
	// milliseconds, so whoever fills the port with silent connections keeps no member out.
	handshakes = 256
)

// Options say what a Net is made of.
type Options struct {
	Identity *mtls.Identity
	Listener net.Listener
	// DialTCP opens the connections to other members. Default: net.Dialer.
	DialTCP func(ctx context.Context, address string) (net.Conn, error)
	// Addresses tells where a member may listen, the likeliest first. Who answers there is proved
	// by its certificate.
	Addresses func(server string) []string
	// RecordedAddress is the address that the cluster has on record for a member, or "". Only the
	// process there is admitted. Default: none is known.
	RecordedAddress func(server string) string
	// Proved receives the proof of an announcement, and the certificates of its sender. It may be
	// nil.
	Proved func(ctx context.Context, server string, proof *peerv1.AddressProof, chain []*x509.Certificate)
	// Allowed refuses nodes that are no members any more. It is asked at the handshake and every
	// second after it.
	Allowed mtls.Check
	// Refused hears of each member that does not take this node for one. The member has proved who
	// it is.
	Refused func(server string)
	// Counts is the epoch of this node's state, which whoever was a member once may know.
	Counts func() uint64
	// Removed reports whether this node's state has the removal of another. It may be nil.
	Removed func(ca.Subject) bool
	Logger  *slog.Logger
	// Guest may be nil. It is set before Run.
	Guest Guest
}

// Net implements cluster.Network.
type Net struct {
	Options
	process copies.Process
	copies  *copies.Registry
	mu      sync.Mutex
	greeted []net.Conn // whose handshake is in progress, the oldest first
	accepts map[string]chan cluster.Stream
	open    map[*stream]bool
	closed  bool
	done    chan struct{}
	tasks   sync.WaitGroup
}

// stream is a connection that removes itself from the list when it is closed.
type stream struct {
	*tls.Conn
	net  *Net
	node ca.Subject
	cert *x509.Certificate
	// connection is registered once the stream is admitted.
	connection copies.Connection
	closed     bool // guarded by net.mu
}

// New returns a network that accepts once it runs and dials at any time.
func New(o Options) *Net {
	n := &Net{Options: o, accepts: map[string]chan cluster.Stream{}, open: map[*stream]bool{}, done: make(chan struct{})}
	if n.RecordedAddress == nil {
		n.RecordedAddress = func(string) string { return "" }
	}
	if n.DialTCP == nil {
		n.DialTCP = func(ctx context.Context, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		}
	}
	n.copies = copies.New(n.RecordedAddress, n.identify)
	n.process = newProcess(member.OwnFormat())
	return n
}

// Run accepts connections until ctx ends, and closes all of them then.
func (n *Net) Run(ctx context.Context) error {
	stop := context.AfterFunc(ctx, func() { _ = n.Listener.Close() })
	defer stop()
	n.tasks.Go(func() { n.dismiss(ctx) })
	n.tasks.Go(func() {
		for sleep.About(ctx, time.Second) {
			n.copies.Review(ctx)
		}
	})
	var err error
	for {
		var c net.Conn
		if c, err = n.Listener.Accept(); err != nil {
			break
		}
		done := n.begin(c)
		n.tasks.Go(func() { n.receive(ctx, c, done) })
	}
	n.close()
	n.tasks.Wait()
	if ctx.Err() != nil || errors.Is(err, net.ErrClosed) {
		return nil
	}
	return err
}

func (n *Net) close() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.closed = true
	close(n.done)
	for s := range n.open {
		_ = s.Conn.Close()
	}
}

// dismiss closes the connections of nodes that are members no more.
func (n *Net) dismiss(ctx context.Context) {
	for sleep.About(ctx, time.Second) {
		n.mu.Lock()
		for s := range n.open {
			if err := n.Allowed(s.node, s.cert); err != nil {
				n.Logger.Warn("closing a peer connection", "node", s.node.Name, "reason", err)
				go func() { _ = s.Close() }()
			}
		}
		n.mu.Unlock()
	}
}

// begin makes room for a handshake. The caller calls done after it.
func (n *Net) begin(c net.Conn) (done func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.greeted) == handshakes {
		_ = n.greeted[0].Close()
		n.greeted = slices.Delete(n.greeted, 0, 1)
	}
	n.greeted = append(n.greeted, c)
	return func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		n.greeted = slices.DeleteFunc(n.greeted, func(other net.Conn) bool { return other == c })
	}
}

func (n *Net) receive(ctx context.Context, c net.Conn, done func()) {
	protocol, allowed := "", n.Allowed
	config := n.Identity.Peer([]string{GRPC}, n.Allowed)
	config.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		if len(hello.SupportedProtos) != 1 {
			return nil, errors.New("a peer connection must specify exactly one protocol")
		}
		if protocol = hello.SupportedProtos[0]; n.isGuest(protocol) {
			return n.Guest.TLS()
		}
		if protocol == prefix+epoch {
			allowed = func(ca.Subject, *x509.Certificate) error { return nil }
		}
		return n.Identity.Peer([]string{protocol}, allowed), nil
	}
	conn := tls.Server(c, config)
	if handshake(ctx, conn) && n.isGuest(protocol) {
		done()
		n.Guest.Serve(ctx, conn)
		return
	}
	s, err := n.greet(ctx, conn)
	done()
	if err == nil && protocol == prefix+whereabouts {
		n.answerAnnouncement(ctx, s)
		return
	}
	if err == nil {
		err = n.admit(ctx, s)
	}
	if err != nil {
		n.Logger.Warn("rejected a peer connection", "remote", c.RemoteAddr().String(), "reason", fault.Detail(err))
		return
	}
	if protocol == prefix+epoch {
		n.tellEpoch(s)
		return
	}
	select {
	case n.accept(strings.TrimPrefix(protocol, prefix)) <- cluster.Stream{Conn: s, Peer: member.ServerID(s.node.Name, s.node.Incarnation)}:
	case <-n.done:
		_ = s.Close()
	case <-time.After(handshakeTime): // nobody takes this protocol
		_ = s.Close()
	}
}

// greet authenticates the other end of a connection. The stream is not admitted yet.
func (n *Net) greet(ctx context.Context, c *tls.Conn) (*stream, error) {
	ctx, cancel := context.WithTimeout(ctx, handshakeTime)
	defer cancel()
	if err := c.HandshakeContext(ctx); err != nil {
		_ = c.Close()
		return nil, err
	}
	state := c.ConnectionState()
	node, err := n.Identity.Member(state)
	var other copies.Process
	if err == nil {
		other, err = n.introduce(c)
		if refuses(err) && n.Refused != nil {
			n.Refused(member.ServerID(node.Name, node.Incarnation))
		}
	}
	if err != nil {
		_ = c.Close()
		return nil, err
	}
	s := &stream{Conn: c, net: n, node: node, cert: state.PeerCertificates[0]}
	origin, _, _ := net.SplitHostPort(c.RemoteAddr().String())
	s.connection = copies.Connection{
		Member: member.ServerID(node.Name, node.Incarnation), Process: other, Origin: origin,
		Established: func() bool { return established(c) },
		Close:       func() { go func() { _ = s.Close() }() },
	}
	return s, nil
}

// admit registers a stream, or closes it if another process has the member's place.
func (n *Net) admit(ctx context.Context, s *stream) error {
	err := n.copies.Admit(ctx, &s.connection)
	if err == nil {
		err = n.register(s)
	}
	if err != nil {
		_ = s.Close()
	}
	return err
}

func (n *Net) register(s *stream) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.closed || s.closed {
		return net.ErrClosed
	}
	n.open[s] = true
	return nil
}

func (s *stream) Close() error {
	s.net.copies.Release(&s.connection)
	s.net.mu.Lock()
	s.closed = true
	delete(s.net.open, s)
	s.net.mu.Unlock()
	return s.Conn.Close()
}

func (n *Net) accept(protocol string) chan cluster.Stream {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.accepts[protocol] == nil {
		n.accepts[protocol] = make(chan cluster.Stream)
	}
	return n.accepts[protocol]
}

// Connected names the members that have a connection with this node.
func (n *Net) Connected() (servers []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for s := range n.open {
		if server := member.ServerID(s.node.Name, s.node.Incarnation); !slices.Contains(servers, server) && established(s.Conn) {
			servers = append(servers, server)
		}
	}
	return servers
}

// Accept gives the streams that other members open for a protocol.
func (n *Net) Accept(protocol string) <-chan cluster.Stream { return n.accept(protocol) }

// Dial opens a stream to a member and makes sure that it is the one. It tries all addresses at
// once: a wrong one may never answer, and whoever has the key of the gossip can spread it.
func (n *Net) Dial(ctx context.Context, server, protocol string) (net.Conn, error) {
	if protocol != GRPC {
		protocol = prefix + protocol
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	type attempt struct {
		*stream
		err error
	}
	addresses := n.Addresses(server)
	attempts := make(chan attempt, len(addresses))
	for _, address := range addresses {
		go func() {
			s, err := n.dial(ctx, server, protocol, address)
			attempts <- attempt{s, err}
		}()
	}
	var err error = fault.New(fault.Unavailable, "the address of node %s is unknown", server)
	for left := len(addresses) - 1; left >= 0; left-- {
		a := <-attempts
		if a.err != nil {
			err = a.err
			continue
		}
		go func() {
			for range left {
				if late := <-attempts; late.err == nil {
					_ = late.Close()
				}
			}
		}()
		return a.stream, nil
	}
	return nil, err
}

func (n *Net) dial(ctx context.Context, server, protocol, address string) (*stream, error) {
	s, err := n.connect(ctx, server, protocol, address)
	if err != nil {
		return nil, err
	}
	if err := n.admit(ctx, s); err != nil {
		return nil, err
	}
	return s, nil
}

// connect opens a stream that is authenticated, but not admitted.
func (n *Net) connect(ctx context.Context, server, protocol, address string) (*stream, error) {
	dialing, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	c, err := n.DialTCP(dialing, address)
	if err != nil {
		return nil, err
	}
	config := n.Identity.Peer([]string{protocol}, func(node ca.Subject, cert *x509.Certificate) error {
		// A node that was restored from a snapshot has a new incarnation.
		successor := protocol == prefix+epoch && node.Name == member.NodeID(server)
		if member.ServerID(node.Name, node.Incarnation) != server && !successor {
			return fault.New(fault.Denied, "a different node is listening at the address of %s", server)
		}
		return n.Allowed(node, cert)
	})
	s, err := n.greet(ctx, tls.Client(c, config))
	if err != nil {
		return nil, err
	}
	s.connection.Address, s.connection.Dialed = address, true
	return s, nil
}
