package server

import (
	"errors"
	"net"
	"strconv"
	"sync"
	"syscall"

	"github.com/conclave-secrets/conclave/cluster/gossip"
)

// reservedPorts are open sockets that a node has not taken over yet. Nil has none.
type reservedPorts struct {
	mu        sync.Mutex
	listeners map[string]net.Listener // by address in Listen
	gossip    *gossip.Port
}

// ReservePorts opens the ports of a checked config, and changes each one in Listen that is 0 or in
// use to a free one. Run takes the sockets over, so no other program can get a port in between.
// Release closes the sockets that Run has not taken.
func (c *Config) ReservePorts() (release func(), err error) {
	r, l := &reservedPorts{listeners: map[string]net.Listener{}}, c.Listen
	for _, address := range []*string{&l.HTTP, &l.API, &l.Peer, &l.Gossip, &l.Telemetry, &l.Public} {
		if *address == "" {
			continue
		}
		host, port, _ := net.SplitHostPort(*address)
		if address == &l.Gossip {
			*address, err = r.reserveGossip(host, port)
		} else {
			*address, err = r.reserveTCP(host, port)
		}
		if err != nil {
			r.release()
			return nil, explain(err)
		}
	}
	c.reserved = r
	return r.release, nil
}

func (r *reservedPorts) reserveTCP(host, port string) (address string, err error) {
	l, err := net.Listen("tcp", net.JoinHostPort(host, port))
	if errors.Is(err, syscall.EADDRINUSE) {
		l, err = net.Listen("tcp", net.JoinHostPort(host, "0"))
	}
	if err != nil {
		return "", err
	}
	address = net.JoinHostPort(host, strconv.Itoa(l.Addr().(*net.TCPAddr).Port))
	r.listeners[address] = l
	return address, nil
}

// maxPortAttempts bounds the search for a port that is free for both TCP and UDP.
const maxPortAttempts = 100

// reserveGossip tries another port after any error, because memberlist does not wrap the cause.
func (r *reservedPorts) reserveGossip(host, port string) (address string, err error) {
	for range maxPortAttempts {
		if r.gossip, err = gossip.OpenPort(net.JoinHostPort(host, port)); err == nil {
			return net.JoinHostPort(host, strconv.Itoa(r.gossip.Number())), nil
		}
		port = "0"
	}
	return "", err
}

// open returns the reserved listener of an address, or else a new one.
func (r *reservedPorts) open(address string) (net.Listener, error) {
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		if l := r.listeners[address]; l != nil {
			delete(r.listeners, address)
			return l, nil
		}
	}
	return openPort(address)
}

func (r *reservedPorts) takeGossip() (s *gossip.Port) {
	if r != nil {
		r.mu.Lock()
		defer r.mu.Unlock()
		s, r.gossip = r.gossip, nil
	}
	return s
}

func (r *reservedPorts) release() {
	if s := r.takeGossip(); s != nil {
		_ = s.Close()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, l := range r.listeners {
		_ = l.Close()
	}
	clear(r.listeners)
}
