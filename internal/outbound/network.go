package outbound

import (
	"context"
	"net/http"
	"sync"
)

// maxPools bounds the pools of settings that are no longer used.
const maxPools = 256

// Network has a node's proxy and its idle connections. It travels in contexts, because a process
// can run several nodes. Without one, each request connects directly and keeps no connection.
type Network struct {
	// Proxy is nil for direct connections.
	Proxy *Proxy

	mu    sync.Mutex
	pools map[poolKey]*http.Transport
}

// poolKey has all that a connection was checked against.
type poolKey struct {
	terms  Terms
	scheme string
}

type networkKey struct{}

// Context returns a context whose requests use n, which can be nil.
func (n *Network) Context(ctx context.Context) context.Context {
	if n == nil {
		return ctx
	}
	return context.WithValue(ctx, networkKey{}, n)
}

// NetworkOf returns the network of a context, or nil.
func NetworkOf(ctx context.Context) *Network {
	n, _ := ctx.Value(networkKey{}).(*Network)
	return n
}

func proxyOf(ctx context.Context) *Proxy {
	if n := NetworkOf(ctx); n != nil {
		return n.Proxy
	}
	return nil
}

func (n *Network) transport(t Terms, r *http.Request) (*http.Transport, error) {
	fresh, err := t.Transport(r.URL.String())
	if err != nil {
		return nil, err
	}
	if n == nil || r.Close {
		fresh.DisableKeepAlives = true
		return fresh, nil
	}
	// HTTP/1 closes the connection of a request that timed out. HTTP/2 would send the next logins
	// into the same dead connection.
	fresh.ForceAttemptHTTP2 = false
	n.mu.Lock()
	defer n.mu.Unlock()
	key := poolKey{t, r.URL.Scheme}
	if n.pools[key] == nil {
		if n.pools == nil || len(n.pools) >= maxPools {
			n.pools = map[poolKey]*http.Transport{} // their connections close after idleLimit
		}
		n.pools[key] = fresh
	}
	return n.pools[key], nil
}

// CloseIdle closes the idle connections, whose buffers can hold credentials.
func (n *Network) CloseIdle() {
	if n == nil {
		return
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, pool := range n.pools {
		pool.CloseIdleConnections()
	}
	n.pools = nil
}
