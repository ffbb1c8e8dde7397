package peer

import (
	"context"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/transport/status"
)

// leader echoes each request, unless its text names another behavior.
type leader struct {
	peerv1.UnimplementedPeerServer
	t      *testing.T
	conn   *connection
	server *grpc.Server

	listener                atomic.Pointer[bufconn.Listener]
	removed                 atomic.Bool
	handled, unary, hanging atomic.Int64
}

// withLeader runs a test with an open stream.
func withLeader(t *testing.T, test func(t *testing.T, l *leader)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := &leader{t: t}
		conn, err := grpc.NewClient("passthrough:///leader", grpc.WithTransportCredentials(insecure.NewCredentials()),
			grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) { return l.listener.Load().DialContext(ctx) }))
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		l.conn = &connection{ClientConn: conn}
		l.start(peerv1.Peer_ServiceDesc)
		test(t, l)
	})
}

// start replaces the server, lets the client try to open a stream, and resets the counts.
func (l *leader) start(service grpc.ServiceDesc) {
	if l.server != nil {
		l.server.Stop()
	}
	server, listener := grpc.NewServer(status.Options(slog.New(slog.DiscardHandler))...), bufconn.Listen(1<<20)
	status.Register(server, service, l)
	l.server = server
	l.listener.Store(listener)
	l.t.Cleanup(server.Stop)
	go func() { _ = server.Serve(listener) }()
	<-time.After(reopenAfter)
	l.echo("first")
	synctest.Wait()
	l.handled.Store(0)
	l.unary.Store(0)
}

func (l *leader) Forward(ctx context.Context, in *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	l.unary.Add(1)
	return l.handle(ctx, in)
}

func (l *leader) ForwardStream(stream peerv1.Peer_ForwardStreamServer) error {
	admit := func(context.Context) error {
		if l.removed.Load() {
			return fault.New(fault.Unavailable, "removed")
		}
		return nil
	}
	return (&streamServer{admit: admit, handle: l.handle, logger: slog.New(slog.DiscardHandler)}).serve(stream)
}

func (l *leader) handle(ctx context.Context, in *peerv1.ForwardRequest) (*peerv1.ForwardResponse, error) {
	l.handled.Add(1)
	text := string(in.Call)
	switch text {
	case "hang":
		l.hanging.Add(1)
		defer l.hanging.Add(-1)
		<-ctx.Done()
	case "deadline":
		deadline, _ := ctx.Deadline()
		text = time.Until(deadline).String()
	case "panic":
		panic("in a request")
	case "sealed":
		return nil, fault.New(fault.Sealed, "sealed")
	case "largest":
		text = strings.Repeat("x", maxMessage-5)
	case "too large":
		text = strings.Repeat("x", 2*maxMessage)
	}
	return &peerv1.ForwardResponse{ApiAddress: text}, nil
}

func (l *leader) send(ctx context.Context, text string) (string, error) {
	out, err := l.conn.forward(ctx, &peerv1.ForwardRequest{Call: []byte(text)})
	return out.GetApiAddress(), err
}

func (l *leader) echo(text string) {
	if got, err := l.send(l.t.Context(), text); err != nil || got != text {
		l.t.Errorf("the response to %.20q is %.20q, %v", text, got, err)
	}
}

func (l *leader) fails(ctx context.Context, text string, kind fault.Kind) {
	if _, err := l.send(ctx, text); !fault.Is(err, kind) {
		l.t.Errorf("the error of %q is %v, want the kind %v", text, err, kind)
	}
}

// hang starts requests that must end with an unknown outcome, and returns a wait for that.
func (l *leader) hang(ctx context.Context, count int) (wait func()) {
	var group sync.WaitGroup
	for range count {
		group.Go(func() { l.fails(ctx, "hang", fault.Unknown) })
	}
	synctest.Wait()
	return func() {
		group.Wait()
		if synctest.Wait(); l.hanging.Load() != 0 {
			l.t.Errorf("the leader still runs %d requests", l.hanging.Load())
		}
	}
}

func (l *leader) hasHandled(streamed, unary int64) {
	l.t.Helper()
	if all, u := l.handled.Load(), l.unary.Load(); all-u != streamed || u != unary {
		l.t.Errorf("the leader ran %d streamed and %d unary requests, want %d and %d", all-u, u, streamed, unary)
	}
}

func TestSlowRequestsBlockNoOthers(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		ctx, cancel := context.WithCancel(t.Context())
		defer l.hang(ctx, 2*keptWorkers)()
		defer cancel()
		var group sync.WaitGroup
		for i := range 500 {
			group.Go(func() { l.echo(strconv.Itoa(i) + strings.Repeat(".", maxStreamed-3)) })
		}
		group.Wait()
		l.hasHandled(2*keptWorkers+500, 0)
	})
}

func TestRequestsThatDoNotFitTheStream(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		l.echo(strings.Repeat("x", maxStreamed+1))
		ctx, cancel := context.WithCancel(t.Context())
		defer l.hang(ctx, maxWaiting)()
		defer cancel()
		l.echo("one too many")
		l.hasHandled(maxWaiting, 2)
	})
}

func TestBrokenStreamRepeatsNothing(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		wait := l.hang(t.Context(), 10)
		l.start(peerv1.Peer_ServiceDesc)
		wait()
		l.echo("again")
		l.hasHandled(1, 0)
	})
}

func TestFailedRequestLeavesTheStreamOpen(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		l.fails(t.Context(), "sealed", fault.Sealed)
		l.fails(t.Context(), "panic", fault.Internal)
		l.fails(t.Context(), "too large", fault.Unknown)
		l.fails(t.Context(), "not UTF-8 \xff", fault.Unknown)
		if _, err := l.send(t.Context(), "largest"); err != nil {
			t.Error(err)
		}
		l.hasHandled(5, 0)
	})
}

func TestDeadlineReachesTheLeader(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		ctx, cancel := context.WithTimeout(t.Context(), 7*time.Second)
		defer cancel()
		if got, err := l.send(ctx, "deadline"); got != "7s" {
			t.Errorf("the leader has %s, %v", got, err)
		}
		l.hasHandled(1, 0)
	})
}

func TestRemovedMemberCannotUseItsStream(t *testing.T) {
	withLeader(t, func(t *testing.T, l *leader) {
		l.removed.Store(true)
		l.fails(t.Context(), "write", fault.Unavailable)
		l.hasHandled(0, 0)
	})
}

func TestLeaderWithoutTheStream(t *testing.T) {
	withLeader(t, func(_ *testing.T, l *leader) {
		released := peerv1.Peer_ServiceDesc
		released.Streams = nil
		l.start(released)
		l.echo("to the release")
		l.hasHandled(0, 1)
		l.start(peerv1.Peer_ServiceDesc)
		l.echo("after its upgrade")
		l.hasHandled(1, 0)
	})
}
