package client

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/metadata"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/failover"
)

// A client of a saved context learns the cluster's other nodes from response headers. It dials them
// only when no configured address works, and only those that pass the TLS verification get
// requests.

const (
	listNodesHeader = failover.RequestHeader
	nodesHeader     = "conclave-nodes"
	// askEvery is how often a request asks for the list of nodes.
	askEvery = time.Minute
	// maxUnanswered is how many requests ask in vain before a pause of askEvery. Nodes send the
	// list only to authenticated callers.
	maxUnanswered = 16
	// refreshEvery is how often a client that only watches sends a request for the list.
	refreshEvery = 10 * time.Minute
)

// learned is the state of a client that learns nodes. Its methods do nothing on nil.
type learned struct {
	nodes      *nodes
	saved      *savedContext // nil for the other cluster of a pair
	ask        atomic.Int64  // when a request asks next, in the unit of nodes.due
	refresh    atomic.Int64  // when a watch sends a request of its own; 0 until a list has arrived
	unanswered atomic.Int64
	reported   sync.Once

	// nodes.mu guards the rest.
	addresses []string
	dials     int           // in progress
	dialEnded chan struct{} // closed and replaced when one ends
	lastDial  time.Time     // when the last one ended
}

func newLearned(n *nodes) *learned {
	saved := n.config.learning()
	if saved == nil {
		return nil
	}
	return &learned{nodes: n, saved: saved, dialEnded: make(chan struct{})}
}

// due reports whether the next request should ask for the list.
func (l *learned) due() bool { return l != nil && l.nodes.after(0) >= l.ask.Load() }

func askForNodes(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, listNodesHeader, "true")
}

// take replaces the learned nodes with those in the response to a request that asked for them.
func (l *learned) take(header metadata.MD) {
	n := l.nodes
	n.pair.take(n, header)
	if len(header[nodesHeader]) == 0 {
		if l.unanswered.Add(1)%maxUnanswered == 0 {
			l.ask.Store(n.after(askEvery))
		}
		return
	}
	l.ask.Store(n.after(askEvery))
	l.refresh.Store(n.after(refreshEvery))
	addresses := splitList(strings.Join(header[nodesHeader], ","))
	addresses = addresses[:min(len(addresses), maxListed)]

	n.mu.Lock()
	current := n.current.Load() // it stays until requests have left it, so the list is never empty
	n.list = slices.DeleteFunc(slices.Clone(n.list), func(m *node) bool {
		removed := m.learned && m != current && !slices.Contains(addresses, m.address)
		if removed {
			_ = m.conn.Close()
		}
		return removed
	})
	addresses = slices.DeleteFunc(addresses, func(address string) bool {
		return slices.ContainsFunc(n.list, func(m *node) bool { return m.address == address && !m.learned && !m.service })
	})
	l.addresses = addresses
	n.mu.Unlock()
	l.saved.saveNodes(addresses)
}

// keepFresh is called for each event of a watch, which can outlast every node that it began with.
func (l *learned) keepFresh() {
	if l == nil {
		return
	}
	n := l.nodes
	if due := l.refresh.Load(); due == 0 || n.after(0) < due || !l.refresh.CompareAndSwap(due, n.after(refreshEvery)) {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.spawn(func() { _, _ = conclavev1.NewSysClient(n).Status(n.ctx, new(conclavev1.StatusRequest)) })
}

// dial connects to the learned nodes in the background. The caller holds nodes.mu.
func (l *learned) dial() {
	if l == nil || l.dials > 0 || time.Since(l.lastDial) < probeGap {
		return
	}
	n := l.nodes
	addresses := slices.Concat(l.addresses, l.saved.nodes(), n.pair.addressesOf(n)) // another process may know more
	slices.Sort(addresses)
	for _, address := range slices.Compact(addresses) {
		if !n.lists(address) && n.spawn(func() { l.add(address) }) {
			l.dials++
		}
	}
}

func (n *nodes) lists(address string) bool {
	return slices.ContainsFunc(n.list, func(m *node) bool { return m.address == address })
}

// add puts a node behind the configured ones, if it can be reached and belongs to the cluster.
func (l *learned) add(address string) {
	n := l.nodes
	ctx, cancel := context.WithTimeout(n.ctx, patience)
	defer cancel()
	m, err := n.connect(address)
	connected := err == nil && m.connects(ctx)

	n.mu.Lock()
	defer n.mu.Unlock()
	switch {
	case connected && !n.closed.Load() && !n.lists(m.address):
		m.learned, m.priority, m.lot = true, math.MaxInt, rand.Int()
		n.list = append(slices.Clip(n.list), m)
		if current := n.current.Load(); current != nil && current.condition(time.Now()) != well {
			n.current.Store(n.best())
		}
	case err == nil:
		_ = m.conn.Close()
	}
	l.dials, l.lastDial = l.dials-1, time.Now()
	close(l.dialEnded)
	l.dialEnded = make(chan struct{})
}

// await reports whether there are more nodes than a request has tried. If there are not, it waits
// for a learned node to connect.
func (l *learned) await(ctx context.Context, tried int) bool {
	if l == nil {
		return false
	}
	n := l.nodes
	for {
		n.mu.Lock()
		more := len(n.list) > tried
		if !more {
			l.dial()
		}
		dials, ended := l.dials, l.dialEnded
		n.mu.Unlock()
		if more || dials == 0 {
			return more
		}
		select {
		case <-ended:
		case <-ctx.Done():
			return false
		}
	}
}

// served is called when a node has served a request.
func (l *learned) served(m *node) {
	if m.learned && l.nodes.config.OnFallback != nil {
		l.reported.Do(func() { l.nodes.config.OnFallback(m.address) })
	}
}
