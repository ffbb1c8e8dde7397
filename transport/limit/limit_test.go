package limit

import (
	"errors"
	"io"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testwait"
)

func TestListen(t *testing.T) {
	t.Parallel()
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l := Listen(inner, 2, 3, nil)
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
	// greeted tells whether a connection from an address is taken.
	greeted := func(from string) bool {
		d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}, Timeout: time.Minute}
		c, err := d.Dial("tcp", l.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = c.Close() })
		_, err = io.ReadFull(c, make([]byte, 1))
		return err == nil
	}
	for i, tt := range []struct {
		from string
		want bool
	}{{"127.0.0.2", true}, {"127.0.0.2", true}, {"127.0.0.2", false}, {"127.0.0.3", true}, {"127.0.0.4", false}} {
		if got := greeted(tt.from); got != tt.want {
			t.Errorf("connection %d, from %s: taken %v", i, tt.from, got)
		}
	}
	c := <-accepted
	_ = c.Close()
	_ = c.Close()
	testwait.Eventually(t, func() error {
		if !greeted("127.0.0.4") {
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
	c, _ := net.Pipe()
	next := &visitor{c, v.from[0]}
	v.from = v.from[1:]
	return next, nil
}

// A machine with IPv6 has more addresses than there are places.
func TestAddressesOfOneNetworkAreOne(t *testing.T) {
	t.Parallel()
	l := Listen(&visitors{from: []string{"[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8::3]:1", "[2001:db8:0:1::1]:1"}}, 2, 100, nil)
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
