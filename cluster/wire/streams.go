package wire

import (
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// maxStreams is how many streams a member may have open to us. Raft needs about five.
	maxStreams = 16
	// maxMessage bounds what is read for one request: batchBytes, the largest entry (8 MiB) and
	// what msgpack adds.
	maxMessage = 16 << 20
)

var errTooLong = errors.New("a Raft request exceeds the maximum size")

// streams is the raft.StreamLayer of one member.
type streams struct {
	t        *Transport
	peer     string
	accepted chan net.Conn
	closed   chan struct{}
	serving  sync.WaitGroup // accepted streams that Raft's transport still reads

	mu   sync.Mutex
	open map[*stream]bool // nil once closed
}

func newStreams(t *Transport, peer string) *streams {
	return &streams{
		t: t, peer: peer, accepted: make(chan net.Conn), closed: make(chan struct{}), open: map[*stream]bool{},
	}
}

// stream is an open stream. Only one goroutine at a time reads and writes an accepted one.
type stream struct {
	net.Conn
	owner    *streams
	accepted bool
	used     atomic.Int64 // when it last brought something
	taken    int          // bytes read since the last answer
	once     sync.Once
}

// add registers a stream, so that Close can break it.
func (l *streams) add(c net.Conn, accepted bool) (*stream, error) {
	s := &stream{Conn: c, owner: l, accepted: accepted}
	s.used.Store(time.Now().UnixNano())
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		_ = c.Close()
		return nil, raft.ErrTransportShutdown
	}
	if accepted {
		l.makeRoom()
		l.serving.Add(1)
	}
	l.open[s] = true
	return s, nil
}

// makeRoom breaks the accepted stream that has been silent for longest when there are too many:
// after a member has crashed its old streams look alive for a while, and must not keep the new ones
// out.
func (l *streams) makeRoom() {
	var count int
	var oldest *stream
	for s := range l.open {
		if !s.accepted {
			continue
		}
		if count++; oldest == nil || s.used.Load() < oldest.used.Load() {
			oldest = s
		}
	}
	if count >= maxStreams {
		delete(l.open, oldest)
		_ = oldest.Conn.Close()
	}
}

// silent reports whether the member has sent nothing since.
func (l *streams) silent(since time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for s := range l.open {
		if s.used.Load() >= since.UnixNano() {
			return false
		}
	}
	return true
}

func (l *streams) offer(c net.Conn) {
	s, err := l.add(c, true)
	if err != nil {
		return
	}
	select {
	case l.accepted <- s:
	case <-l.closed:
		_ = s.Close()
	}
}

func (l *streams) Accept() (net.Conn, error) {
	select {
	case c := <-l.accepted:
		return c, nil
	case <-l.closed:
		return nil, raft.ErrTransportShutdown
	}
}

// Dial opens a stream. The member is known, so a feed names its protocol in place of an address.
func (l *streams) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(l.t.ctx, timeout)
	defer cancel()
	c, err := l.t.dial(ctx, l.peer, Messages, address == Messages+compressed)
	if err != nil {
		return nil, err
	}
	return l.add(c, false)
}

// Close breaks all streams.
func (l *streams) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.open == nil {
		return nil
	}
	for s := range l.open {
		_ = s.Conn.Close()
	}
	l.open = nil
	close(l.closed)
	return nil
}

func (l *streams) Addr() net.Addr { return address(l.t.options.ID) }

func (s *stream) Read(b []byte) (int, error) {
	if s.taken > maxMessage {
		return 0, errTooLong
	}
	n, err := s.Conn.Read(b)
	if !s.accepted {
		return n, err
	}
	s.taken += n
	s.used.Store(time.Now().UnixNano())
	if broken(err) {
		err = io.EOF // members come and go; any other error is logged
	}
	return n, err
}

func (s *stream) Write(b []byte) (int, error) {
	if s.accepted {
		s.taken = 0
	}
	return s.Conn.Write(b)
}

func (s *stream) Close() error {
	s.once.Do(func() {
		s.owner.mu.Lock()
		delete(s.owner.open, s)
		s.owner.mu.Unlock()
		if s.accepted {
			s.owner.serving.Done()
		}
	})
	return s.Conn.Close()
}

// address is a server id as a net.Addr.
type address string

func (address) Network() string  { return "conclave" }
func (a address) String() string { return string(a) }
