package cluster

import (
	"context"
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// spares is a Network that keeps streams to distant voters open before they are needed. A new
// stream takes three round trips, and a change of the leader needs new ones at several steps in a
// row. The other end cannot tell a spare from any stream on which nothing was said yet.
type spares struct {
	Network
	mu sync.Mutex
	// orders reach the goroutines that hold a spare; they answer with it, or with nil.
	orders map[spareKey]chan chan net.Conn
}

type spareKey struct{ peer, protocol string }

// spareProtocols are those of the streams that a new leader opens to each voter: for heartbeats,
// entries, and questions.
var spareProtocols = []string{wire.Messages, wire.Messages, probe}

const (
	// sparesFrom is the round trip from which spares are worth their connections.
	sparesFrom = 20 * time.Millisecond
	// spareRetry is the pause after a spare has broken or could not be opened.
	spareRetry = time.Second
)

func newSpares(network Network) *spares {
	return &spares{Network: network, orders: map[spareKey]chan chan net.Conn{}}
}

// Dial returns a spare if one is ready, and a new stream otherwise.
func (s *spares) Dial(ctx context.Context, peer, protocol string) (net.Conn, error) {
	s.mu.Lock()
	orders := s.orders[spareKey{peer, protocol}]
	s.mu.Unlock()
	answer := make(chan net.Conn)
	select {
	case orders <- answer:
		if c := <-answer; c != nil {
			return c, nil
		}
	default:
	}
	return s.Network.Dial(ctx, peer, protocol)
}

// keepSpares has a voter keep spares to the other voters, from the moment that they are far apart.
func (n *Node) keepSpares(ctx context.Context) {
	var holders sync.WaitGroup
	defer holders.Wait()
	kept := map[raft.ServerID]context.CancelFunc{}
	for ; ctx.Err() == nil; sleep.About(ctx, beat) {
		inst := n.instance.Load()
		if inst == nil {
			continue
		}
		all := voters(inst.servers())
		if !slices.Contains(all, inst.id) {
			all = nil
		}
		for id, stop := range kept {
			if !slices.Contains(all, id) {
				stop()
				delete(kept, id)
			}
		}
		for _, id := range all {
			if id != inst.id && kept[id] == nil && n.distance() >= sparesFrom {
				kept[id] = n.spares.start(ctx, &holders, string(id))
			}
		}
	}
}

// start keeps spares to a member until stop is called or ctx ends.
func (s *spares) start(ctx context.Context, holders *sync.WaitGroup, peer string) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, protocol := range spareProtocols {
		key := spareKey{peer, protocol}
		if s.orders[key] == nil {
			s.orders[key] = make(chan chan net.Conn)
		}
		orders := s.orders[key]
		holders.Go(func() {
			for ctx.Err() == nil {
				if !s.hold(ctx, key, orders) {
					sleep.For(ctx, spareRetry)
				}
			}
		})
	}
	return func() {
		cancel()
		s.mu.Lock()
		defer s.mu.Unlock()
		for _, protocol := range spareProtocols {
			delete(s.orders, spareKey{peer, protocol})
		}
	}
}

// hold opens a stream and keeps it until it is taken or breaks. It reports whether it was taken.
func (s *spares) hold(ctx context.Context, key spareKey, orders <-chan chan net.Conn) bool {
	soon, cancel := context.WithTimeout(ctx, dialWithin)
	c, err := s.Network.Dial(soon, key.peer, key.protocol)
	cancel()
	if err != nil {
		return false
	}
	// Who accepts a stream never speaks first, so a read ends only when the stream does.
	ended := make(chan error, 1)
	go func() {
		_, err := c.Read(make([]byte, 1))
		ended <- err
	}()
	select {
	case answer := <-orders:
		_ = c.SetReadDeadline(time.Now())
		if errors.Is(<-ended, os.ErrDeadlineExceeded) && c.SetReadDeadline(time.Time{}) == nil {
			answer <- c
			return true
		}
		answer <- nil
	case <-ended:
	case <-ctx.Done():
	}
	_ = c.Close()
	return false
}
