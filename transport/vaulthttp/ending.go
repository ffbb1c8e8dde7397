package vaulthttp

import (
	"context"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/sleep"
)

// While the server ends, it goes on for linger at most so that clients which are busy leave their
// connections by themselves, and requests in progress may take finish. Whoever sends a request by
// HTTP/1.1 when an idle connection is closed cannot know whether it has arrived.
const linger, finish = 300 * time.Millisecond, 3 * time.Second

// connections are those of the server. Requests on a known connection take no lock.
type connections struct {
	unused sync.Map // by net.Conn: whether it has not been used yet
	open   atomic.Int64
}

func (c *connections) note(conn net.Conn, to http.ConnState) {
	switch to {
	case http.StateNew:
		c.unused.Store(conn, true)
		c.open.Add(1)
	case http.StateClosed, http.StateHijacked:
		if _, known := c.unused.LoadAndDelete(conn); known {
			c.open.Add(-1)
		}
	default:
		if unused, _ := c.unused.Load(conn); unused == true {
			c.unused.CompareAndSwap(conn, true, false)
		}
	}
}

// end ends the server. It would wait for connections without any request, which clients open ahead
// of time, for 5 s.
func (c *connections) end(h *http.Server) {
	for end := time.Now().Add(linger); c.open.Load() > 0 && time.Now().Before(end); {
		sleep.For(context.Background(), 5*time.Millisecond)
	}
	for conn, unused := range c.unused.Range {
		if unused == true {
			_ = conn.(net.Conn).Close()
		}
	}
	soon, cancel := context.WithTimeout(context.Background(), finish)
	defer cancel()
	if h.Shutdown(soon) != nil {
		_ = h.Close()
	}
}
