//go:build linux

// Package wan is a wide-area network on one machine. Each site is a network namespace with a TUN
// device, and this process carries the IP packets between the devices: late, later, or not at all.
// So programs meet real TCP with its handshakes and retransmissions, also on kernels without netem.
//
//	network, err := wan.New("east", "west")
//	east, west := network.Sites[0], network.Sites[1]
//	network.SetRoundTrip(east, west, 80*time.Millisecond)
//	err = east.Do(command.Start)
//	network.Link(east, west).Cut()
//
// The namespaces have no names and no route to the machine's own network. They vanish with the last
// process in them, and any number of networks can exist side by side.
package wan

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"sync"
	"time"
)

// Network is a set of sites with a link in each direction between any two.
type Network struct {
	Sites []*Site

	links   map[[2]*Site]*Link
	cancel  context.CancelFunc
	workers sync.WaitGroup
}

// New returns a network whose links have no delay. It needs CAP_SYS_ADMIN, CAP_NET_ADMIN and
// /dev/net/tun.
func New(names ...string) (*Network, error) {
	ctx, cancel := context.WithCancel(context.Background())
	n := &Network{links: map[[2]*Site]*Link{}, cancel: cancel}
	for i, name := range names {
		s, err := newSite(name, byte(i+1))
		if err != nil {
			return nil, errors.Join(fmt.Errorf("network namespaces need root and /dev/net/tun: %w", err), n.Close())
		}
		n.Sites = append(n.Sites, s)
	}
	for _, from := range n.Sites {
		for _, to := range n.Others(from) {
			l := newLink()
			n.links[[2]*Site{from, to}] = l
			n.workers.Go(func() { l.deliver(ctx, to.tun) })
		}
	}
	for _, s := range n.Sites {
		n.workers.Go(func() { n.route(s) })
	}
	return n, nil
}

// Available returns nil if this process can make networks, and otherwise what it needs.
func Available() error {
	n, err := New("trial")
	if err != nil {
		return err
	}
	return n.Close()
}

// Close ends the links. Processes in the sites are the caller's to end.
func (n *Network) Close() (err error) {
	n.cancel()
	for _, s := range n.Sites {
		err = errors.Join(err, s.close())
	}
	n.workers.Wait()
	return err
}

// route puts each packet that leaves a site on the link to its destination.
func (n *Network) route(from *Site) {
	const header, destination = 20, 16 // of IPv4
	for buf := make([]byte, 1<<16); ; {
		size, err := from.tun.Read(buf)
		if err != nil {
			return
		}
		if size < header || buf[0]>>4 != 4 {
			continue
		}
		address := netip.AddrFrom4([4]byte(buf[destination:]))
		for _, to := range n.Sites {
			if to != from && to.prefix.Contains(address) {
				n.Link(from, to).send(buf[:size])
			}
		}
	}
}

// Others returns the sites that are not s.
func (n *Network) Others(s *Site) (others []*Site) {
	for _, o := range n.Sites {
		if o != s {
			others = append(others, o)
		}
	}
	return others
}

// Link returns the one direction from a site to another.
func (n *Network) Link(from, to *Site) *Link { return n.links[[2]*Site{from, to}] }

// SetRoundTrip gives each direction between two sites half of a round trip as its delay.
func (n *Network) SetRoundTrip(a, b *Site, trip time.Duration) {
	n.Link(a, b).SetDelay(trip / 2)
	n.Link(b, a).SetDelay(trip / 2)
}

// Cut cuts both directions between two sites.
func (n *Network) Cut(a, b *Site) {
	n.Link(a, b).Cut()
	n.Link(b, a).Cut()
}

// Isolate cuts a site off from all others.
func (n *Network) Isolate(s *Site) {
	for _, o := range n.Others(s) {
		n.Cut(s, o)
	}
}

// Stall stalls all links.
func (n *Network) Stall(d time.Duration) {
	for _, l := range n.links {
		l.Stall(d)
	}
}

// Heal ends all cuts.
func (n *Network) Heal() {
	for _, l := range n.links {
		l.Heal()
	}
}
