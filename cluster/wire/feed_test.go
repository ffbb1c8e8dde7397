package wire_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
)

const trip = 100 * time.Millisecond

// leader plays the Raft of a, which leads in term 2 and has a feed to b, a round trip away.
type leader struct {
	*raft.InmemStore
	t       *testing.T
	net     *wiretest.Net
	wire    *wire.Transport
	last    uint64
	commit  atomic.Uint64
	deposed atomic.Bool

	mu     sync.Mutex
	has    uint64 // the last entry of b
	refuse bool
}

func (l *leader) Replicates(term uint64, _ raft.ServerID) (uint64, bool) {
	return l.commit.Load(), term == 2 && !l.deposed.Load()
}

func feeding(t *testing.T, change ...func(*wire.Options)) *leader {
	l := &leader{InmemStore: raft.NewInmemStore(), t: t, net: wiretest.New(), last: 1, has: 1}
	l.wire = join(t, l.net, "a", append(change, func(o *wire.Options) { o.Log = l })...)
	b := join(t, l.net, "b")
	play(t, b, func(rpc raft.RPC) {
		req, ok := rpc.Command.(*raft.AppendEntriesRequest)
		if !ok {
			reply(b, rpc)
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		fits := req.PrevLogEntry <= l.has && !l.refuse
		if fits {
			l.has = max(l.has, req.PrevLogEntry+uint64(len(req.Entries)))
		}
		rpc.Respond(&raft.AppendEntriesResponse{RPCHeader: header("b"), Term: 2, LastLog: l.has, Success: fits}, nil)
	})
	l.net.Delay(wiretest.Lane{}, trip/2)
	for range 3 {
		l.ask(2, 1)
	}
	return l
}

// offer makes an entry that is not on the leader's disk yet.
func (l *leader) offer(data []byte) *raft.Log {
	l.last++
	entry := &raft.Log{Index: l.last, Term: 2, Data: data, AppendedAt: time.Now()}
	l.wire.Offer([]*raft.Log{entry})
	return entry
}

func (l *leader) store(entry *raft.Log) {
	if err := l.StoreLog(entry); err != nil {
		l.t.Fatal(err)
	}
}

// ask has entries sent as Raft does, and returns up to which b has them now, or 0.
func (l *leader) ask(first, last uint64) uint64 {
	req := &raft.AppendEntriesRequest{RPCHeader: header("a"), Term: 2, PrevLogEntry: first - 1, PrevLogTerm: 2}
	for i := first; i <= last; i++ {
		entry := new(raft.Log)
		if err := l.GetLog(i, entry); err != nil {
			l.t.Fatal(err)
		}
		req.Entries = append(req.Entries, entry)
	}
	var resp raft.AppendEntriesResponse
	if err := l.wire.AppendEntries("b", "b", req, &resp); err != nil || !resp.Success {
		return 0
	}
	return req.PrevLogEntry + uint64(len(req.Entries))
}

// backlog writes entries that b has missed, and returns how long it takes b to get them.
func (l *leader) backlog(count int, data []byte) time.Duration {
	next := l.last + 1
	for range count {
		l.last++
		l.store(&raft.Log{Index: l.last, Term: 2, Data: data, AppendedAt: time.Now().Add(-time.Hour)})
	}
	l.store(l.offer(nil))
	began := time.Now()
	for next <= l.last {
		if next = l.ask(next, min(l.last, next+63)) + 1; next == 1 {
			l.t.Fatal("the member has refused")
		}
	}
	return time.Since(began)
}

func (l *leader) member() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.has
}

// The time here is virtual, as in all tests of this file.
func TestEntryTravelsWhileTheLeaderWrites(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := feeding(t)
		began := time.Now()
		entry := l.offer([]byte("x"))
		<-time.After(trip * 3 / 4)
		if l.member() != entry.Index {
			t.Error("the entry has waited for the leader's disk")
		}
		l.store(entry)
		if got := l.ask(entry.Index, entry.Index); got != entry.Index || time.Since(began) != trip {
			t.Errorf("the member has entry %d after %v", got, time.Since(began))
		}
	})
}

func TestRaftHearsOnlyOfWhatIsAcknowledged(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := feeding(t)
		l.store(l.offer(nil))
		<-time.After(trip / 4)
		l.store(l.offer(nil))
		if got := l.ask(2, 3); got != 2 {
			t.Errorf("Raft hears of entry %d, and the member has acknowledged 2", got)
		}
		l.ask(3, 3)
		l.mu.Lock()
		l.refuse = true
		l.mu.Unlock()
		l.store(l.offer(nil))
		if got := l.ask(4, 4); got != 0 {
			t.Errorf("Raft hears of entry %d, which the member has refused", got)
		}
	})
}

// Raft takes an answer as a sign of life: an old one would keep a leader in office that is cut off.
func TestOldAnswerIsNoSignOfLife(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := feeding(t)
		entry := l.offer(nil)
		<-time.After(5 * trip)
		l.net.Cut("a", "b")
		l.store(entry)
		if l.ask(entry.Index, entry.Index) != 0 {
			t.Error("a member that is cut off has answered")
		}
	})
}

// An answer that came while the feed was held back counted as new when the feed went on.
func TestAnswerAgesWhileTheFeedWaits(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := feeding(t, distant(100_000))
		l.commit.Store(1000)
		l.store(l.offer(nil))
		synctest.Wait()
		l.last++
		l.store(&raft.Log{Index: l.last, Term: 2, Data: make([]byte, 500_000)})
		l.store(l.offer(nil))
		<-time.After(5 * trip)
		l.net.Hold(wiretest.Lane{})
		if l.ask(2, 2) != 0 {
			t.Error("a member that is cut off has answered")
		}
	})
}

// The log of a deposed leader may hold its successor's entries, and a removed member is to get
// none.
func TestFeedEndsWithTheTerm(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := feeding(t)
		l.deposed.Store(true)
		l.store(l.offer(nil))
		<-time.After(5 * trip)
		if got := l.member(); got != 1 {
			t.Errorf("the member was sent entry %d", got)
		}
	})
}

// Raft sends 64 entries a round trip: a distant member never caught up with a busy leader.
func TestCatchingUpTakesFewRoundTrips(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if took := feeding(t).backlog(20_000, []byte("x")); took > 3*trip {
			t.Errorf("20,000 entries took %v", took)
		}
	})
}

func distant(rate int) func(*wire.Options) {
	return func(o *wire.Options) { o.Distant, o.CatchUpRate = func(string) bool { return true }, rate }
}

func TestCatchUpRate(t *testing.T) {
	t.Parallel()
	const rate = 100_000
	data := make([]byte, rate)
	_, _ = rand.Read(data)
	about := func(t *testing.T, took, want time.Duration) {
		t.Helper()
		if took < want-time.Second || took > want+time.Second {
			t.Errorf("took %v, want %v", took, want)
		}
	}
	for name, test := range map[string]func(*testing.T, *leader){
		"old entries wait": func(t *testing.T, l *leader) {
			l.commit.Store(1000) // by the others
			about(t, l.backlog(30, data), 30*time.Second)
		},
		"not while nothing commits without them": func(t *testing.T, l *leader) {
			l.commit.Store(1)
			about(t, l.backlog(30, data), trip)
		},
		// All entries became old behind a backlog, and waited too.
		"a member catches up with writes that are faster": func(t *testing.T, l *leader) {
			l.commit.Store(1000)
			for range 30 {
				l.last++
				l.store(&raft.Log{Index: l.last, Term: 2, Data: data})
			}
			for range 40 * 4 {
				l.store(l.offer(data))
				<-time.After(time.Second / 4)
			}
			if got := l.member(); got != l.last {
				t.Errorf("the member has %d of %d entries", got, l.last)
			}
		},
		"new entries never": func(t *testing.T, l *leader) {
			began := time.Now()
			for range 30 {
				l.store(l.offer(data))
				l.ask(l.last, l.last)
			}
			about(t, time.Since(began), 30*trip)
		},
		"snapshots wait": func(t *testing.T, l *leader) {
			began := time.Now()
			if err := install(l.wire, snapshot(30*rate), bytes.NewReader(bytes.Repeat(data, 30))); err != nil {
				t.Error(err)
			}
			about(t, time.Since(began), 30*time.Second)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, feeding(t, distant(rate))) })
		})
	}
}

func TestDistantMembersGetCompressedStreams(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var sent atomic.Int64
		l := feeding(t, distant(0), func(o *wire.Options) { o.Network = counted{o.Network, &sent} })
		data := []byte(rand.Text() + rand.Text() + rand.Text())
		l.backlog(10_000, data)
		if n := sent.Swap(0); n > int64(10_000*len(data)/4) {
			t.Errorf("entries that repeat took %d bytes", n)
		}
		all := bytes.Repeat(data, 10_000)
		if err := install(l.wire, snapshot(len(all)), bytes.NewReader(all)); err != nil || sent.Load() > int64(len(all)/4) {
			t.Errorf("a snapshot that repeats took %d bytes: %v", sent.Load(), err)
		}
	})
}

// counted is a network that counts what is written to the streams that it opens.
type counted struct {
	wire.Network
	sent *atomic.Int64
}

func (c counted) Dial(ctx context.Context, peer, protocol string) (net.Conn, error) {
	conn, err := c.Network.Dial(ctx, peer, protocol)
	return countedConn{conn, c.sent}, err
}

type countedConn struct {
	net.Conn
	sent *atomic.Int64
}

func (c countedConn) Write(b []byte) (int, error) {
	c.sent.Add(int64(len(b)))
	return c.Conn.Write(b)
}
