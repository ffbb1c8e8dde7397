// Package peer is what members ask of each other by gRPC: forwarding, handing over the root key,
// renewing certificates.
package peer

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/fitness"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/mtls"
	"github.com/conclave-secrets/conclave/transport/raftnet"
	"github.com/conclave-secrets/conclave/transport/status"
)

const (
	// maxMessage fits the largest request that clients may send.
	maxMessage = 6 << 20
	// maxConcurrent bounds the requests in progress for one connection, and for one stream.
	maxConcurrent = 4096
	// Fixed windows spare the pings with which gRPC sizes them, one for each message on a quiet
	// connection. The connection's is the largest that gRPC would choose.
	streamWindow, connectionWindow = maxMessage, 16 << 20
)

// Server answers members.
type Server struct {
	Core     *core.Core
	Identity *mtls.Identity
	Allowed  mtls.Check
	Fitness  func(server string) fitness.Verdict
	Logger   *slog.Logger
	// AtRecordedAddress reports whether a member's process has responded at the address in the
	// state.
	AtRecordedAddress func(server string) bool
	// Log tells how far the log of this node goes.
	Log func() (cluster.Position, error)
}

// Run serves the gRPC streams of a network until ctx ends.
func (s *Server) Run(ctx context.Context, streams <-chan cluster.Stream) error {
	g := grpc.NewServer(append(status.Options(s.Logger),
		grpc.Creds(greeted{}), grpc.MaxRecvMsgSize(maxMessage), grpc.MaxConcurrentStreams(maxConcurrent),
		grpc.StaticStreamWindowSize(streamWindow), grpc.StaticConnWindowSize(connectionWindow))...)
	status.Register(g, peerv1.Peer_ServiceDesc, s)
	stop := context.AfterFunc(ctx, g.Stop)
	defer stop()
	err := g.Serve(&listener{streams: streams, done: ctx.Done()})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// caller returns the member that a call comes from, as long as it is one.
func (s *Server) caller(ctx context.Context) (ca.Subject, error) {
	p, _ := peer.FromContext(ctx)
	info, ok := p.AuthInfo.(credentials.TLSInfo)
	if !ok {
		return ca.Subject{}, fault.New(fault.Unauthenticated, "only cluster members may send this request")
	}
	node, err := s.Identity.Member(info.State)
	if err == nil {
		err = s.Allowed(node, info.State.PeerCertificates[0])
	}
	return node, err
}

// servingCaller is caller for forwarded requests and keys. The other requests stay open to an
// outdated member, whose upgrade needs them.
func (s *Server) servingCaller(ctx context.Context) (ca.Subject, error) {
	node, err := s.caller(ctx)
	if err == nil && !s.Fitness(member.ServerID(node.Name, node.Incarnation)).MayServe {
		err = fault.New(fault.Precondition, "%s has an outdated version or another history, which 'conclave operator status' explains on the other nodes", node.Name)
	}
	return node, err
}

// Forward implements peerv1.PeerServer.
func (s *Server) Forward(ctx context.Context, in *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	if err := s.mayForward(ctx); err != nil {
		return nil, err
	}
	return s.Core.Forwarded(ctx, in)
}

// ForwardStream implements peerv1.PeerServer.
func (s *Server) ForwardStream(stream peerv1.Peer_ForwardStreamServer) error {
	return (&streamServer{admit: s.mayForward, handle: s.Core.Forwarded, logger: s.Logger}).serve(stream)
}

func (s *Server) mayForward(ctx context.Context) error {
	if _, err := s.servingCaller(ctx); err != nil {
		return fault.Wrap(err, fault.Unavailable, "%s; try another node", err) // it is not the client who is refused
	}
	return nil
}

// Handover implements peerv1.PeerServer.
func (s *Server) Handover(ctx context.Context, in *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error) {
	node, err := s.servingCaller(ctx)
	if err != nil {
		return nil, err
	}
	if !s.AtRecordedAddress(member.ServerID(node.Name, node.Incarnation)) {
		return nil, fault.New(fault.Denied, "%s has not responded at its recorded address", node.Name)
	}
	return s.Core.Handover(ctx, node.Name, node.Incarnation, in)
}

// Renew implements peerv1.PeerServer.
func (s *Server) Renew(ctx context.Context, in *peerv1.RenewRequest) (*peerv1.RenewResponse, error) {
	node, err := s.caller(ctx)
	if err != nil {
		return nil, err
	}
	return s.Core.Renew(ctx, node.Name, node.Incarnation, in)
}

// Format implements peerv1.PeerServer.
func (s *Server) Format(ctx context.Context, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	node, err := s.caller(ctx)
	if err != nil {
		return nil, err
	}
	return s.Core.Format(ctx, member.ServerID(node.Name, node.Incarnation), in)
}

// NextKey implements peerv1.PeerServer.
func (s *Server) NextKey(ctx context.Context, in *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error) {
	node, err := s.caller(ctx)
	if err != nil {
		return nil, err
	}
	return s.Core.NextKey(member.ServerID(node.Name, node.Incarnation), in)
}

// Restart implements peerv1.PeerServer.
func (s *Server) Restart(ctx context.Context, in *peerv1.RestartRequest) (*peerv1.RestartResponse, error) {
	node, err := s.caller(ctx)
	if err != nil {
		return nil, err
	}
	return s.Core.Restarts.Answer(ctx, member.ServerID(node.Name, node.Incarnation), in)
}

// Position implements peerv1.PeerServer.
func (s *Server) Position(ctx context.Context, _ *peerv1.PositionRequest) (*peerv1.PositionResponse, error) {
	if _, err := s.caller(ctx); err != nil {
		return nil, err
	}
	p, err := s.Log()
	return &peerv1.PositionResponse{Term: p.Term, Index: p.Index}, err
}

// Client calls other members. It implements core.Peers.
type Client struct {
	Net *raftnet.Net
	mu  sync.Mutex
	// connections by server id; a replaced member has another id
	connections map[string]*connection
}

func (c *Client) dial(ctx context.Context, server string) (*connection, error) {
	c.mu.Lock()
	conn := c.connections[server]
	if conn == nil {
		opened, err := grpc.NewClient("passthrough:///"+server, grpc.WithTransportCredentials(greeted{}),
			grpc.WithContextDialer(func(ctx context.Context, server string) (net.Conn, error) {
				return c.Net.Dial(ctx, server, raftnet.GRPC)
			}),
			grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessage)),
			grpc.WithStaticStreamWindowSize(streamWindow), grpc.WithStaticConnWindowSize(connectionWindow),
			grpc.WithConnectParams(grpc.ConnectParams{
				// Without a delay a member that is down would be dialled all the time.
				Backoff:           backoff.Config{BaseDelay: 50 * time.Millisecond, Multiplier: 1.6, Jitter: 0.3, MaxDelay: 250 * time.Millisecond},
				MinConnectTimeout: 3 * time.Second,
			}))
		if err != nil {
			c.mu.Unlock()
			return nil, err
		}
		if c.connections == nil {
			c.connections = map[string]*connection{}
		}
		for other, old := range c.connections {
			if len(c.Net.Addresses(other)) == 0 { // it is no member any more
				delete(c.connections, other)
				_ = old.Close()
			}
		}
		conn = &connection{ClientConn: opened}
		c.connections[server] = conn
	}
	c.mu.Unlock()
	// Once connected, a failure may come after the effect. Before, it certainly does not.
	for state := conn.GetState(); state != connectivity.Ready; state = conn.GetState() {
		conn.Connect()
		if state == connectivity.TransientFailure || !conn.WaitForStateChange(ctx, state) {
			return nil, fault.New(fault.Unavailable, "the leader cannot be reached; try again")
		}
	}
	return conn, nil
}

// Close ends all connections.
func (c *Client) Close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, conn := range c.connections {
		_ = conn.Close()
	}
	c.connections = nil
}

// Forward implements core.Peers.
func (c *Client) Forward(ctx context.Context, server string, in *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	conn, err := c.dial(ctx, server)
	if err != nil {
		return nil, err
	}
	return conn.forward(ctx, in)
}

// Handover implements core.Peers.
func (c *Client) Handover(ctx context.Context, server string, in *peerv1.HandoverRequest) (*peerv1.HandoverResponse, error) {
	return call(ctx, c, server, in, peerv1.PeerClient.Handover)
}

// Format implements core.Peers.
func (c *Client) Format(ctx context.Context, server string, in *peerv1.FormatRequest) (*peerv1.FormatResponse, error) {
	return call(ctx, c, server, in, peerv1.PeerClient.Format)
}

// Epoch implements core.Peers.
func (c *Client) Epoch(ctx context.Context, server string) (uint64, error) {
	return c.Net.Epoch(ctx, server)
}

// NextKey implements core.Peers.
func (c *Client) NextKey(ctx context.Context, server string, in *peerv1.NextKeyRequest) (*peerv1.NextKeyResponse, error) {
	return call(ctx, c, server, in, peerv1.PeerClient.NextKey)
}

// Restart implements core.Peers.
func (c *Client) Restart(ctx context.Context, server string, in *peerv1.RestartRequest) (*peerv1.RestartResponse, error) {
	return call(ctx, c, server, in, peerv1.PeerClient.Restart)
}

// Position asks a member how far its log goes.
func (c *Client) Position(ctx context.Context, server string) (cluster.Position, error) {
	out, err := call(ctx, c, server, new(peerv1.PositionRequest), peerv1.PeerClient.Position)
	return cluster.Position{Term: out.GetTerm(), Index: out.GetIndex()}, err
}

// Renew asks the leader for a new certificate.
func (c *Client) Renew(ctx context.Context, server string, in *peerv1.RenewRequest) (*peerv1.RenewResponse, error) {
	return call(ctx, c, server, in, peerv1.PeerClient.Renew)
}

func call[In, Out any](ctx context.Context, c *Client, server string, in In,
	method func(peerv1.PeerClient, context.Context, In, ...grpc.CallOption) (Out, error),
) (out Out, err error) {
	conn, err := c.dial(ctx, server)
	if err != nil {
		return out, err
	}
	out, err = method(peerv1.NewPeerClient(conn), ctx, in)
	return out, status.Fault(err)
}

// greeted are the credentials of connections whose handshake is done.
type greeted struct{}

func (greeted) ClientHandshake(_ context.Context, _ string, c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c, info(c), nil
}

func (greeted) ServerHandshake(c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return c, info(c), nil
}

func (greeted) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}
func (greeted) Clone() credentials.TransportCredentials { return greeted{} }
func (greeted) OverrideServerName(string) error         { return nil }

func info(c net.Conn) credentials.AuthInfo {
	s, ok := c.(interface{ ConnectionState() tls.ConnectionState })
	if !ok {
		return nil
	}
	return credentials.TLSInfo{
		State:          s.ConnectionState(),
		CommonAuthInfo: credentials.CommonAuthInfo{SecurityLevel: credentials.PrivacyAndIntegrity},
	}
}

// listener gives accepted streams to gRPC.
type listener struct {
	streams <-chan cluster.Stream
	done    <-chan struct{}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case s := <-l.streams:
		return s.Conn, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}
func (l *listener) Close() error   { return nil }
func (l *listener) Addr() net.Addr { return &net.TCPAddr{} }
