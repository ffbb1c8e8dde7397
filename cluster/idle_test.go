package cluster_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// countingNetwork counts the messages of Raft that a node sends.
type countingNetwork struct {
	cluster.Network
	sent *atomic.Int64
}

type countingConn struct {
	net.Conn
	sent *atomic.Int64
}

func (n countingNetwork) Dial(ctx context.Context, peer, protocol string) (net.Conn, error) {
	conn, err := n.Network.Dial(ctx, peer, protocol)
	if err == nil && protocol == wire.Messages {
		conn = countingConn{conn, n.sent}
	}
	return conn, err
}

func (c countingConn) Write(b []byte) (int, error) {
	c.sent.Add(1)
	return c.Conn.Write(b)
}

// Raft repeated the commit index to each member 13 times a second. Without that, members must still
// learn of a commit at once, also after a restart.
func TestIdleLeaderSendsLittle(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		c := clustertest.New(t, 3, func(cfg *cluster.Config) { cfg.Network = countingNetwork{cfg.Network, &sent} })
		<-time.After(5 * time.Second)
		sent.Store(0)
		<-time.After(10 * time.Second)
		if each := sent.Load() / 10 / 2; each < 2 || each > 5 {
			t.Errorf("a member gets %d messages a second", each)
		}
		learns := func(n *clustertest.Node, index uint64, within time.Duration) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			if _, err := n.FSM.Wait(ctx, index); err != nil {
				t.Errorf("%s has not applied a commit after %v", n.ID, within)
			}
		}
		follower := c.Followers()[0]
		for range 10 {
			<-time.After(1370 * time.Millisecond)
			written := c.Write(put("x", "1")).Revision
			learns(follower, written, 101*time.Millisecond)
			<-time.After(300 * time.Millisecond)
			c.Kill(follower)
			c.Start(follower)
			learns(follower, written, 600*time.Millisecond)
		}
	})
}
