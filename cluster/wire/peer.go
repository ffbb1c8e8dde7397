package wire

import (
	"math"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/hashicorp/raft"
)

const (
	// maxPool is how many idle streams to a member are kept.
	maxPool = 3
)

// peer is one other member: its streams and Raft's own transport over them.
type peer struct {
	id      raft.ServerID
	streams *streams
	inner   *raft.NetworkTransport
	feed    atomic.Pointer[feed]
	trip    atomic.Int64 // how long the last request without entries took
	asked   time.Time    // last; Transport.mu guards it
}

func newPeer(t *Transport, id string) *peer {
	p := &peer{id: raft.ServerID(id), streams: newStreams(t, id)}
	inFlight := maxWindow + 2 // two less are buffered, and a feed must never wait for room
	if inject.Off("pipeline-wedge") {
		inFlight = raft.DefaultMaxRPCsInFlight
	}
	p.inner = raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: p.streams, MaxPool: maxPool, MaxRPCsInFlight: inFlight, Timeout: t.options.Timeout,
		Logger: t.options.Logger, MsgpackUseNewTimeFormat: true,
	})
	p.inner.SetHeartbeatHandler(t.heartbeat)
	t.tasks.Go(func() { t.forward(p) })
	return p
}

// stopFeed ends the feed, unless it is of a later term.
func (p *peer) stopFeed(term uint64) {
	if f := p.feed.Load(); f != nil && f.term <= term {
		f.stop()
	}
}

func (p *peer) close() {
	p.stopFeed(math.MaxUint64)
	_ = p.inner.Close()
	p.streams.serving.Wait()
}

// forward hands the requests of a member to Raft, apart from those that no honest member sends.
func (t *Transport) forward(p *peer) {
	for {
		select {
		case rpc := <-p.inner.Consumer():
			if err := t.check(string(p.id), rpc.Command); err != nil {
				t.options.Logger.Warn("rejected a Raft request", "peer", p.id, "error", fault.Detail(err))
				rpc.Respond(nil, err)
				continue
			}
			if response, err := t.options.Gate.Admit(string(p.id), rpc.Command); response != nil || err != nil {
				rpc.Respond(response, err)
				continue
			}
			select {
			case t.rpcs <- rpc:
			case <-p.streams.closed:
				return
			}
		case <-p.streams.closed:
			return
		}
	}
}
