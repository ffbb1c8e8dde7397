package follower

import (
	"net"
	"sync"
	"testing"
)

// link carries the connections between two clusters, and can be cut.
type link struct {
	t     *testing.T
	tasks sync.WaitGroup

	mu     sync.Mutex
	broken bool
	// silent says that a broken link loses what is sent, where it would otherwise refuse.
	silent bool
	open   map[net.Conn]bool
	// budget, unless 0, is how many more bytes pass before the link breaks.
	budget int
	ended  bool
}

func newLink(t *testing.T) *link {
	l := &link{t: t, open: map[net.Conn]bool{}}
	t.Cleanup(func() {
		l.set(func() { l.ended = true })
		l.cut(false)
		l.tasks.Wait()
	})
	return l
}

// to returns an address that leads to another one.
func (l *link) to(target string) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		l.t.Fatal(err)
	}
	l.t.Cleanup(func() { _ = listener.Close() })
	l.tasks.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			l.tasks.Go(func() { l.carry(c, target) })
		}
	})
	return listener.Addr().String()
}

func (l *link) set(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

func (l *link) closeAll() {
	for c := range l.open {
		_ = c.Close()
	}
}

func (l *link) cut(silent bool) {
	l.set(func() {
		if l.broken, l.silent = true, silent; !silent {
			l.closeAll()
		}
	})
}

// cutAfter heals the link until so many bytes have passed.
func (l *link) cutAfter(bytes int) {
	l.heal()
	l.set(func() { l.budget = bytes })
}

func (l *link) isCut() (broken bool) {
	l.set(func() { broken = l.broken })
	return broken
}

// heal ends the connections that have lost data.
func (l *link) heal() {
	l.set(func() {
		if l.broken {
			l.closeAll()
		}
		l.broken, l.budget = false, 0
	})
}

func (l *link) carry(from net.Conn, target string) {
	defer from.Close()
	refused := false
	l.set(func() {
		if refused = l.ended || l.broken && !l.silent; !refused {
			l.open[from] = true
		}
	})
	if refused {
		return
	}
	defer l.set(func() { delete(l.open, from) })
	to, err := net.Dial("tcp", target)
	if err != nil {
		return
	}
	var both sync.WaitGroup
	both.Go(func() { l.copy(to, from) })
	l.copy(from, to)
	both.Wait()
}

func (l *link) copy(to, from net.Conn) {
	defer to.Close()
	defer from.Close()
	b := make([]byte, 32<<10)
	for {
		n, err := from.Read(b)
		lost := false
		l.set(func() {
			if l.budget > 0 && !l.broken {
				if l.budget -= n; l.budget <= 0 {
					l.broken, l.silent = true, false
					l.closeAll()
				}
			}
			lost = l.broken
		})
		if !lost && n > 0 {
			_, err = to.Write(b[:n])
		}
		if err != nil {
			return
		}
	}
}
