package limit

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/internal/connlimit"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func TestListen(t *testing.T) {
	t.Parallel()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var stats Stats
	log := make(lines, 10)
	l := Port{Each: 2, All: 3, Stats: &stats, Logger: slog.New(slog.NewTextHandler(log, nil))}.Listen(inner)
	defer l.Close()
	accepted := make(chan net.Conn, 10)
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Write([]byte("!"))
			accepted <- c
		}
	}()
	// rejection returns the limit that a connection from an address reaches, if any.
	rejection := func(from string) connlimit.Error {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: time.Minute}
		c, err := d.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		first := make([]byte, 100)
		n, err := c.Read(first)
		if err != nil {
			t.Fatal(err)
		}
		return *cmp.Or(connlimit.Parse(first[:n]), new(connlimit.Error))
	}
	for i, tt := range []struct {
		from  string
		limit string
		max   int
	}{{"127.0.0.2", "", 0}, {"127.0.0.2", "", 0}, {"127.0.0.2", connlimit.Address, 2}, {"127.0.0.3", "", 0}, {"127.0.0.4", connlimit.Total, 3}} {
		if got := rejection(tt.from); got.Limit != tt.limit || got.Max != tt.max {
			t.Errorf("connection %d, from %s: %+v", i, tt.from, got)
		}
	}
	for range 2 * maxLingering {
		if rejection("127.0.0.4").Limit != connlimit.Total {
			t.Fatal("no notice during a flood")
		}
	}
	if open, address, total := stats.Open.Load(), stats.OverAddress.Load(), stats.OverTotal.Load(); open != 3 || address != 1 || total != 1+2*maxLingering {
		t.Errorf("%d open, %d and %d rejected", open, address, total)
	}
	if line := <-log; len(log) > 0 || !strings.Contains(line, "2 connections from one address") || !strings.Contains(line, "127.0.0.2") {
		t.Errorf("the log has %q and %d more lines", line, len(log))
	}
	c := <-accepted
	_ = c.Close()
	_ = c.Close()
	testwait.Eventually(t, func() error {
		if rejection("127.0.0.4").Limit != "" {
			return errors.New("a place that is free again is not given away")
		}
		return nil
	})
}

// visitors is a listener with connections from addresses that no test machine has.
type visitors struct {
	net.Listener
	from []string
}

type visitor struct {
	net.Conn
	from string
}

func (v *visitor) RemoteAddr() net.Addr {
	at, _ := net.ResolveTCPAddr("tcp", v.from)
	return at
}

func (v *visitors) Accept() (net.Conn, error) {
	if len(v.from) == 0 {
		return nil, net.ErrClosed
	}
	c, other := net.Pipe()
	_ = other.Close()
	next := &visitor{c, v.from[0]}
	v.from = v.from[1:]
	return next, nil
}

// A machine with IPv6 has more addresses than there are places.
func TestAddressesOfOneNetworkAreOne(t *testing.T) {
	t.Parallel()
	l := Port{Each: 2, All: 100}.Listen(&visitors{from: []string{"[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8::3]:1", "[2001:db8:0:1::1]:1"}})
	var taken []string
	for {
		c, err := l.Accept()
		if err != nil {
			break
		}
		taken = append(taken, c.RemoteAddr().String())
	}
	if want := []string{"[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8:0:1::1]:1"}; !slices.Equal(taken, want) {
		t.Errorf("the connections %v are taken, not %v", taken, want)
	}
}

func TestFloodIsNotExplained(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var explained atomic.Int32
		flood := new(visitors)
		l := Port{Explain: func(net.Conn, error) { explained.Add(1) }}.Listen(flood)
		for range 2 {
			flood.from = slices.Repeat([]string{"192.0.2.1:1"}, 10*maxLingering)
			_, _ = l.Accept()
			<-time.After(2 * lingerFor)
			if got := explained.Swap(0); got != maxLingering {
				t.Errorf("%d responses, want %d", got, maxLingering)
			}
		}
	})
}

type lines chan string

func (l lines) Write(b []byte) (int, error) {
	l <- string(b)
	return len(b), nil
}
