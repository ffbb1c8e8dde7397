package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/net/dns/dnsmessage"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const service = "_conclave._tcp.cluster.test."

// nameServer answers for service with its nodes, in the order of their priority. Every host is
// 127.0.0.1.
type nameServer struct {
	nodes   atomic.Pointer[[]*fakeNode]
	failing atomic.Bool
	mute    sync.Mutex   // held while no question is answered
	asked   atomic.Int32 // for service
}

// startNameServer has all names of the process resolved on loopback until the test ends, which
// therefore cannot be parallel.
func startNameServer(t *testing.T, nodes ...*fakeNode) *nameServer {
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s, before, done := new(nameServer), net.DefaultResolver, make(chan struct{})
	s.list(nodes...)
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return net.DialUDP("udp", nil, conn.LocalAddr().(*net.UDPAddr))
	}}
	t.Cleanup(func() {
		_ = conn.Close()
		<-done
		net.DefaultResolver = before
	})
	go func() {
		defer close(done)
		for buf := make([]byte, 1500); ; {
			n, from, err := conn.ReadFrom(buf)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buf[:n]) == nil && len(m.Questions) == 1 {
				s.mute.Lock()
				s.answer(&m)
				s.mute.Unlock()
				packed, _ := m.Pack()
				_, _ = conn.WriteTo(packed, from)
			}
		}
	}()
	return s
}

func (s *nameServer) list(nodes ...*fakeNode) { s.nodes.Store(&nodes) }

func (s *nameServer) answer(m *dnsmessage.Message) {
	q := m.Questions[0]
	m.Response, m.Authoritative, m.Additionals = true, true, nil
	add := func(body dnsmessage.ResourceBody) {
		m.Answers = append(m.Answers, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: body})
	}
	switch {
	case q.Type == dnsmessage.TypeA:
		add(&dnsmessage.AResource{A: [4]byte{127, 0, 0, 1}})
	case q.Type != dnsmessage.TypeSRV:
	case q.Name.String() != service:
		m.RCode = dnsmessage.RCodeNameError
	case s.failing.Load():
		s.asked.Add(1)
		m.RCode = dnsmessage.RCodeServerFailure
	default:
		s.asked.Add(1)
		for i, n := range *s.nodes.Load() {
			add(&dnsmessage.SRVResource{Priority: uint16(10 + i), Port: netip.MustParseAddrPort(n.address).Port(), Target: dnsmessage.MustNewName("node.cluster.test.")})
		}
	}
}

func byService(t *testing.T, cluster *fakeCluster, name string, failFast bool) *client.Client {
	c, err := client.New(client.Config{Addresses: []string{name}, CA: cluster.pem(), FailFast: failFast})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func TestNodesAreFoundBySRVRecords(t *testing.T) {
	cluster := newLoopbackCluster(t)
	var nodes []*fakeNode
	for i := range uint32(3) {
		nodes = append(nodes, cluster.node(func(context.Context, call) (any, error) { return object(i+1, `{}`), nil }))
	}
	dns := startNameServer(t, nodes[0], nodes[1])
	c := byService(t, cluster, service, false)
	read := sdkReader(t, c)
	await := func(node, known int) {
		t.Helper()
		testwait.Eventually(t, func() error {
			c.LetTimePass()
			if got := read(); got != node || len(c.Addresses()) != known {
				return fmt.Errorf("node %d answers, not %d; the client knows %v", got, node, c.Addresses())
			}
			return nil
		})
	}
	await(1, 2)
	dns.list(nodes[1], nodes[0])
	await(2, 2)

	// Without DNS the client goes on with what it knows.
	dns.failing.Store(true)
	for asked := dns.asked.Load(); dns.asked.Load() < asked+20; {
		await(2, 2)
	}
	nodes[1].server.Stop()
	await(1, 2)

	// All nodes are replaced.
	dns.failing.Store(false)
	dns.list(nodes[2])
	await(3, 1)
}

// An address beside the name went before all records with a priority above 0, and yet was not tried
// while DNS was silent.
func TestAddressBesideAServiceIsTheFallback(t *testing.T) {
	cluster := newLoopbackCluster(t)
	listed := cluster.node(func(context.Context, call) (any, error) { return object(1, `{}`), nil })
	fallback := cluster.node(func(context.Context, call) (any, error) { return object(2, `{}`), nil })
	dns := startNameServer(t, listed)
	config := client.Config{Addresses: []string{service}}
	c := cluster.client(config, fallback)
	testwait.Eventually(t, func() error {
		if c.LetTimePass(); sdkReader(t, c)() != 1 {
			return errors.New("the node of the records is not used")
		}
		return nil
	})
	dns.mute.Lock()
	defer dns.mute.Unlock()
	ctx, cancel := context.WithTimeout(t.Context(), 9*time.Second) // ends before the look-up does
	defer cancel()
	if _, err := cluster.client(config, fallback).KV("").Get(ctx, "a"); err != nil {
		t.Error(err)
	}
}

func TestMissingSRVRecordsAreNamedOrAwaited(t *testing.T) {
	cluster := newLoopbackCluster(t)
	node := cluster.node(func(context.Context, call) (any, error) { return object(1, `{}`), nil })
	dns := startNameServer(t)
	for _, name := range []string{service, "_other._tcp.cluster.test."} {
		_, err := byService(t, cluster, name, true).KV("").Get(t.Context(), "a")
		if !errors.Is(err, client.ErrUnavailable) || !strings.Contains(err.Error(), "no node found in DNS for "+name) {
			t.Errorf("%s: %v", name, err)
		}
	}
	asked, done := dns.asked.Load(), make(chan error, 1)
	patient := byService(t, cluster, service, false)
	go func() {
		_, err := patient.KV("").Get(t.Context(), "a")
		done <- err
	}()
	testwait.Eventually(t, func() error {
		if dns.asked.Load() < asked+2 {
			return errors.New("DNS is not asked again")
		}
		return nil
	})
	dns.list(node)
	if err := <-done; err != nil {
		t.Error(err)
	}
}
