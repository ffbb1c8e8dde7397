//go:build linux

package wan_test

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness/wan"
)

func twoSites(t *testing.T) (n *wan.Network, east, west *wan.Site) {
	n, err := wan.New("east", "west")
	if err != nil {
		t.Skipf("needs root and ip (Debian package iproute2): %v", err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	return n, n.Sites[0], n.Sites[1]
}

// socket is a UDP socket in a site. Unlike TCP it shows each packet that is lost.
func socket(t *testing.T, s *wan.Site) (c net.PacketConn) {
	err := s.Do(func() (err error) {
		c, err = net.ListenPacket("udp", s.Address(7)+":0")
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func send(t *testing.T, from, to net.PacketConn, text string) {
	t.Helper()
	if _, err := from.WriteTo([]byte(text), to.LocalAddr()); err != nil {
		t.Fatal(err)
	}
}

func receive(c net.PacketConn, within time.Duration) string {
	buf := make([]byte, 100)
	_ = c.SetReadDeadline(time.Now().Add(within))
	n, _, _ := c.ReadFrom(buf)
	return string(buf[:n])
}

func TestPacketsAreNeverEarly(t *testing.T) {
	n, east, west := twoSites(t)
	a, b := socket(t, east), socket(t, west)
	takes := func(least time.Duration, slow func()) {
		began := time.Now()
		slow()
		send(t, a, b, "x")
		if got := receive(b, time.Minute); got != "x" || time.Since(began) < least {
			t.Errorf("received %q after %v, want it after %v at the earliest", got, time.Since(began), least)
		}
	}
	takes(20*time.Millisecond, func() { n.SetRoundTrip(east, west, 40*time.Millisecond) })
	takes(100*time.Millisecond, func() { n.Stall(100 * time.Millisecond) })
}

func TestCutInOneDirection(t *testing.T) {
	n, east, west := twoSites(t)
	a, b := socket(t, east), socket(t, west)
	n.Link(east, west).Cut()
	send(t, a, b, "lost")
	send(t, b, a, "back")
	if got := receive(a, time.Minute); got != "back" {
		t.Errorf("the other direction delivers %q", got)
	}
	if got := receive(b, 50*time.Millisecond); got != "" {
		t.Errorf("a link that is cut delivers %q", got)
	}
	n.Heal()
	send(t, a, b, "again")
	if got := receive(b, time.Minute); got == "" {
		t.Error("a link that has healed delivers nothing")
	}
}

func TestNetworksAreApart(t *testing.T) {
	_, east, west := twoSites(t)
	_, otherEast, _ := twoSites(t)
	l, err := west.Listen(west.Address(1) + ":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	c, err := east.Dial(t.Context(), l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if _, err := otherEast.Dial(t.Context(), l.Addr().String()); !errors.Is(err, syscall.ECONNREFUSED) {
		t.Errorf("from another network: %v, want a refusal", err)
	}
}

func TestProcessesStayAndThreadsReturn(t *testing.T) {
	const path = "/proc/thread-self/ns/net"
	before, _ := os.Readlink(path)
	_, east, _ := twoSites(t)
	var inside []byte
	err := east.Do(func() (err error) {
		inside, err = exec.Command("readlink", path).Output()
		return err
	})
	after, _ := os.Readlink(path)
	if err != nil || strings.TrimSpace(string(inside)) == before || after != before {
		t.Errorf("namespaces: %s before, %s of the process, %s after: %v", before, inside, after, err)
	}
}
