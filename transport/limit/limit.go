// Package limit keeps strangers from using up a port.
//
// A connection costs memory from its first byte on, long before anybody knows who is there. So each
// address may have some (of IPv6 each network, where a machine has as many addresses as it likes),
// and all together may have more: who floods a port from one machine keeps nobody else out.
package limit

import (
	"net"
	"sync"

	"github.com/conclave-secrets/conclave/core/access"
)

// Listen returns a listener that closes at once what would be more than each connections of one
// address, or more than all connections. Addresses for which shared, if it is not nil, reports true
// stand for many clients, and have only the second limit.
func Listen(l net.Listener, each, all int, shared func(remote string) bool) net.Listener {
	return &listener{l, &Places{Each: each, All: all}, shared}
}

type listener struct {
	net.Listener
	places *Places
	shared func(remote string) bool
}

func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		who := c.RemoteAddr().String()
		if l.shared == nil || !l.shared(who) { // with its port, each connection is counted separately
			who = access.Origin(who)
		}
		if leave := l.places.Enter(who); leave != nil {
			return &conn{c, leave}, nil
		}
		_ = c.Close()
	}
}

// Places are those that callers may take: so many each, and so many together.
type Places struct {
	Each, All int

	mu    sync.Mutex
	taken map[string]int
	total int
}

// Enter takes a place and returns what gives it back, or nil when there is none.
func (p *Places) Enter(who string) (leave func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.total >= p.All || p.taken[who] >= p.Each {
		return nil
	}
	if p.taken == nil {
		p.taken = map[string]int{}
	}
	p.total++
	p.taken[who]++
	return sync.OnceFunc(func() { p.leave(who) })
}

func (p *Places) leave(who string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.total--
	if p.taken[who]--; p.taken[who] == 0 {
		delete(p.taken, who)
	}
}

type conn struct {
	net.Conn
	leave func()
}

func (c *conn) Close() error {
	c.leave()
	return c.Conn.Close()
}
