// Package dnstest is a DNS server on loopback, for tests that must not query public DNS.
package dnstest

import (
	"net"
	"net/netip"
	"strings"
	"testing"

	"golang.org/x/net/dns/dnsmessage"
)

// Zone supplies the records. Names are in lowercase, without a trailing dot.
type Zone struct {
	// Address returns the one address of a name, or the zero value.
	Address func(name string) netip.Addr
	TXT     func(name string) []string
}

// Start serves a zone over UDP until the test ends, and returns the server's address.
func Start(t testing.TB, z Zone) string {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	stopped := make(chan struct{})
	t.Cleanup(func() { _ = conn.Close(); <-stopped })
	go func() {
		defer close(stopped)
		for buffer := make([]byte, 4096); ; {
			n, from, err := conn.ReadFrom(buffer)
			if err != nil {
				return
			}
			var m dnsmessage.Message
			if m.Unpack(buffer[:n]) != nil || len(m.Questions) != 1 {
				continue
			}
			m.Response, m.Authoritative, m.RecursionAvailable, m.Answers = true, true, true, z.answers(m.Questions[0])
			if response, err := m.Pack(); err == nil {
				_, _ = conn.WriteTo(response, from)
			}
		}
	}()
	return conn.LocalAddr().String()
}

func (z Zone) answers(q dnsmessage.Question) (all []dnsmessage.Resource) {
	add := func(body dnsmessage.ResourceBody) {
		all = append(all, dnsmessage.Resource{Header: dnsmessage.ResourceHeader{Name: q.Name, Class: q.Class}, Body: body})
	}
	name := strings.ToLower(strings.TrimSuffix(q.Name.String(), "."))
	switch ip := z.Address(name); {
	case q.Type == dnsmessage.TypeTXT:
		for _, text := range z.TXT(name) {
			add(&dnsmessage.TXTResource{TXT: []string{text}})
		}
	case q.Type == dnsmessage.TypeA && ip.Is4():
		add(&dnsmessage.AResource{A: ip.As4()})
	case q.Type == dnsmessage.TypeAAAA && ip.Is6():
		add(&dnsmessage.AAAAResource{AAAA: ip.As16()})
	}
	return all
}
