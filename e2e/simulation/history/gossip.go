package main

import (
	"bytes"
	"context"
	"net"
	"strconv"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/conclave-secrets/conclave/cluster/gossip"
)

const gossipPort = 8212

func (h *host) GossipPort() *gossip.Port {
	t := &gossipTransport{host: h, listener: h.listen(strconv.Itoa(gossipPort)), streams: make(chan net.Conn)}
	go t.accept()
	return gossip.PortOf(t, gossipPort)
}

// gossipTransport implements memberlist.Transport. A packet arrives at once, or is lost.
type gossipTransport struct {
	host     *host
	listener *listener
	streams  chan net.Conn
}

func (t *gossipTransport) accept() {
	for {
		c, err := t.listener.Accept()
		if err != nil {
			return
		}
		select {
		case t.streams <- c:
		case <-t.listener.closed:
			_ = c.Close()
		}
	}
}

func (t *gossipTransport) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	return net.ParseIP(t.host.ip), gossipPort, nil
}

func (t *gossipTransport) WriteTo(b []byte, address string) (time.Time, error) {
	ip, _, err := net.SplitHostPort(address)
	from, network := t.host, t.host.network
	network.trace.add("gossip", address, b)
	if to := network.host(ip); to != nil && network.host(from.ip) == from && !network.isBroken(from.ip, ip) {
		select {
		case to.packets <- &memberlist.Packet{Buf: bytes.Clone(b), From: &net.UDPAddr{IP: net.ParseIP(from.ip), Port: gossipPort}, Timestamp: time.Now()}:
		default:
		}
	}
	return time.Now(), err
}

func (t *gossipTransport) DialTimeout(address string, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return t.host.Dial(ctx, address)
}

func (t *gossipTransport) PacketCh() <-chan *memberlist.Packet { return t.host.packets }
func (t *gossipTransport) StreamCh() <-chan net.Conn           { return t.streams }
func (t *gossipTransport) Shutdown() error                     { return t.listener.Close() }
