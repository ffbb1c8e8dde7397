package gossip

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// group is a gossip whose members know each other's addresses.
type group struct {
	t     *testing.T
	seeds []string
}

// listen adds a member at an address of its own, which knows those before it.
func (g *group) listen(name, host string, key byte) *Gossip {
	g.t.Helper()
	seeds := g.seeds
	m, err := New(Options{
		Name: name, Bind: host + ":0", Key: bytes.Repeat([]byte{key}, 32), probe: 100 * time.Millisecond,
		settle: 200 * time.Millisecond, Seeds: func() []string { return seeds }, Meta: Meta{ID: name, Incarnation: 1, Peer: host + ":8211", API: host + ":8210"},
	})
	if err != nil {
		g.t.Fatal(err)
	}
	g.seeds = append(slices.Clone(seeds), m.list.LocalNode().Address())
	return m
}

// start adds a member and runs it until end is called.
func (g *group) start(name, host string, key byte) (m *Gossip, end func()) {
	g.t.Helper()
	m = g.listen(name, host, key)
	ctx, cancel := context.WithCancel(g.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := m.Run(ctx); err != nil {
			g.t.Error(err)
		}
	})
	end = func() {
		cancel()
		running.Wait()
	}
	g.t.Cleanup(end)
	return m, end
}

// sees waits until a member knows exactly the others at these addresses.
func sees(t *testing.T, m *Gossip, peers ...string) {
	t.Helper()
	testwait.Eventually(t, func() error {
		var got []string
		for _, other := range m.Members() {
			got = append(got, other.Name+" "+other.Meta.Peer)
		}
		slices.Sort(got)
		if !slices.Equal(got, peers) {
			return fmt.Errorf("sees %q, want %q", got, peers)
		}
		return nil
	})
}

func TestMembersFindEachOther(t *testing.T) {
	t.Parallel()
	g := &group{t: t}
	a, _ := g.start("n1.1", "127.9.1.1", 'k')
	b, endB := g.start("n2.2", "127.9.1.2", 'k')
	c, _ := g.start("n3.3", "127.9.1.3", 'k')
	for _, m := range []*Gossip{a, b, c} {
		sees(t, m, "n1.1 127.9.1.1:8211", "n2.2 127.9.1.2:8211", "n3.3 127.9.1.3:8211")
	}
	endB()
	sees(t, a, "n1.1 127.9.1.1:8211", "n3.3 127.9.1.3:8211")
}

func TestWrongKeyStaysOut(t *testing.T) {
	t.Parallel()
	g := &group{t: t}
	a, _ := g.start("n1.1", "127.9.2.1", 'k')
	stranger, _ := g.start("n2.2", "127.9.2.2", 'x')
	if _, err := stranger.list.Join([]string{a.list.LocalNode().Address()}); err == nil {
		t.Error("a wrong key was let in")
	}
	sees(t, a, "n1.1 127.9.2.1:8211")
	sees(t, stranger, "n2.2 127.9.2.2:8211")
}

// A member that crashed and comes back elsewhere is found there.
func TestAddressMayChange(t *testing.T) {
	t.Parallel()
	g := &group{t: t}
	a, _ := g.start("n1.1", "127.9.3.1", 'k')
	b := g.listen("n2.2", "127.9.3.2", 'k')
	b.join(t.Context())
	sees(t, a, "n1.1 127.9.3.1:8211", "n2.2 127.9.3.2:8211")
	if err := b.list.Shutdown(); err != nil { // without a farewell
		t.Fatal(err)
	}
	g.seeds = g.seeds[:1]
	g.start("n2.2", "127.9.3.3", 'k')
	sees(t, a, "n1.1 127.9.3.1:8211", "n2.2 127.9.3.3:8211")
}

// The members change the key while they talk, and whoever has only the old one is out.
func TestRekey(t *testing.T) {
	t.Parallel()
	g := &group{t: t}
	a, _ := g.start("n1.1", "127.9.4.1", 'k')
	b, _ := g.start("n2.2", "127.9.4.2", 'k')
	sees(t, a, "n1.1 127.9.4.1:8211", "n2.2 127.9.4.2:8211")
	var changing sync.WaitGroup
	for _, m := range []*Gossip{a, b} {
		changing.Go(func() {
			if err := m.Rekey(t.Context(), bytes.Repeat([]byte{'n'}, 32)); err != nil {
				t.Error(err)
			}
		})
	}
	changing.Wait()
	removed, _ := g.start("n3.3", "127.9.4.3", 'k')
	if _, err := removed.list.Join([]string{a.list.LocalNode().Address()}); err == nil {
		t.Error("the old key still lets in")
	}
	late := g.listen("n4.4", "127.9.4.4", 'k')
	defer func() { _ = late.list.Shutdown() }()
	if err := late.Rekey(t.Context(), bytes.Repeat([]byte{'n'}, 32)); err != nil {
		t.Error(err)
	}
	for _, m := range []*Gossip{a, b, late} {
		sees(t, m, "n1.1 127.9.4.1:8211", "n2.2 127.9.4.2:8211", "n4.4 127.9.4.4:8211")
	}
}

// On Debian the name of a machine stands for 127.0.1.1 there, and others called themselves when
// they called it.
func TestNameThatStandsForTheLoopback(t *testing.T) {
	t.Parallel()
	loopback, link, lan := cidr(t, "127.0.0.1/8"), cidr(t, "fe80::1/64"), cidr(t, "10.1.2.3/24")
	for _, c := range []struct {
		named string
		own   []net.Addr
		want  string
	}{
		{"127.0.1.1", []net.Addr{loopback, link, lan}, "10.1.2.3"},
		{"192.0.2.7", []net.Addr{loopback, lan}, "192.0.2.7"},
		{"", []net.Addr{loopback, lan}, "10.1.2.3"},
		{"127.0.1.1", []net.Addr{loopback}, "127.0.1.1"},
		{"", nil, "127.0.0.1"},
	} {
		if got := outside(c.named, c.own); got != c.want {
			t.Errorf("%q with %v: %s, want %s", c.named, c.own, got, c.want)
		}
	}
}

func cidr(t *testing.T, s string) net.Addr {
	t.Helper()
	ip, n, err := net.ParseCIDR(s)
	if err != nil {
		t.Fatal(err)
	}
	return &net.IPNet{IP: ip, Mask: n.Mask}
}

func TestOptions(t *testing.T) {
	t.Parallel()
	good := Options{Name: "n1.1", Bind: "127.0.0.1:0", Key: make([]byte, 32)}
	for name, spoil := range map[string]func(*Options){
		"no key":      func(o *Options) { o.Key = nil },
		"no port":     func(o *Options) { o.Bind = "127.0.0.1" },
		"long names":  func(o *Options) { o.Meta.Peer = string(make([]byte, 600)) },
		"not our own": func(o *Options) { o.Bind = "192.0.2.1:0" },
	} {
		o := good
		spoil(&o)
		if _, err := New(o); err == nil {
			t.Errorf("%s: accepted", name)
		}
	}
}
