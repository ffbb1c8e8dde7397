package client

import (
	"context"
	"math"
	"net"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/credentials"
)

// silenceTimer fires when the node has sent nothing for a while, on the connection that a call
// uses. The call itself may take longer: on a slow link a large value does. Before it fires,
// it has the other nodes probed, so that the call does not go on to one that is silent too.
type silenceTimer struct {
	node  *node
	limit time.Duration
	fire  func()
	timer *time.Timer
	over  atomic.Bool
	early atomic.Bool // the timer is set for the probes
}

func (m *node) afterSilence(limit time.Duration, fire func()) *silenceTimer {
	t := &silenceTimer{node: m, limit: limit, fire: fire}
	t.early.Store(true)
	t.timer = time.AfterFunc(math.MaxInt64, t.check)
	t.timer.Reset(doubtAfter)
	return t
}

func (t *silenceTimer) check() {
	if t.over.Load() {
		return
	}
	silence := t.node.link.silence()
	if t.early.Swap(false) {
		t.node.nodes.survey(t.node)
		silence = min(silence, doubtAfter) // what was before the call does not count
	}
	if left := t.limit - silence; left > 0 {
		t.timer.Reset(left)
		return
	}
	t.fire()
}

// silence returns how long ago the node has sent something.
func (l *link) silence() time.Duration { return time.Since(l.start) - time.Duration(l.heard.Load()) }

func (t *silenceTimer) stop() {
	t.over.Store(true)
	t.timer.Stop()
}

// hearing is TLS that notes when something arrives.
type hearing struct {
	credentials.TransportCredentials
	link *link
}

// ClientHandshake wraps the connection only here, because gRPC sets options of TCP before.
func (h hearing) ClientHandshake(ctx context.Context, authority string, c net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return h.TransportCredentials.ClientHandshake(ctx, authority, heard{c, h.link})
}

func (h hearing) Clone() credentials.TransportCredentials {
	return hearing{h.TransportCredentials.Clone(), h.link}
}

type heard struct {
	net.Conn
	link *link
}

func (h heard) Read(b []byte) (int, error) {
	n, err := h.Conn.Read(b)
	if n > 0 {
		h.link.heard.Store(int64(time.Since(h.link.start)))
	}
	return n, err
}
