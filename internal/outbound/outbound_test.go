package outbound

import (
	"encoding/pem"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Metadata services have addresses in IPv6, too, and those in IPv4 can be written for 6to4 and
// local NAT64.
func TestPlaces(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		ip                       string
		usual, loopback, without bool // over TLS; with loopback; with loopback and without TLS
	}{
		{"93.184.216.34", true, true, false},
		{"10.0.0.1", true, true, false},
		{"2001:db8::1", true, true, false},
		{"127.0.0.1", false, true, true},
		{"127.9.9.9", false, true, true},
		{"::1", false, true, true},
		{"::ffff:127.0.0.1", false, true, true},
		{"64:ff9b::7f00:1", false, true, true},
		{"0.0.0.0", false, false, false},
		{"0.1.2.3", false, false, false},
		{"::", false, false, false},
		{"169.254.169.254", false, false, false},
		{"::ffff:169.254.169.254", false, false, false},
		{"64:ff9b::a9fe:a9fe", false, false, false},
		{"fe80::1", false, false, false},
		{"fd00:ec2::254", false, false, false},
		{"100.100.100.200", false, false, false},
		{"224.0.0.1", false, false, false},
		{"64:ff9b::5db8:d822", true, true, false},
		{"64:ff9b:1::5db8:d822", true, true, false},
		{"64:ff9b:1::a9fe:a9fe", false, false, false},
		{"64:ff9b:1:a9fe:a9:fe00::", false, false, false}, // 169.254.169.254 below a prefix of 48 bits
		{"64:ff9b::6464:64c8", false, false, false},
		{"2002:a9fe:a9fe::1", false, false, false},
		{"2002:7f00:1::1", false, true, true},
		{"::a9fe:a9fe", false, false, false},
		{"::ffff:168.63.129.16", false, false, false},
		{"fe80::a9fe:a9fe%eth0", false, false, false},
		{"fd00:ec2::23", false, false, false},
		{"fd20:ce::254", false, false, false},
		{"fd20:ce::254%eth0", false, false, false},
		{"fd20:ce::255", true, true, false},
		{"fd00:c1::a9fe:a9fe", false, false, false},
		{"192.0.0.192", false, false, false},
		{"168.63.129.16", false, false, false},
		{"fd00:100::100:200", false, false, false},
		{"fd00:42::42", false, false, false},
		{"fd00:a9fe:a9fe::1", false, false, false},
		{"fd12:3456::1", true, true, false},
	} {
		ip, local := netip.MustParseAddr(tt.ip), Terms{Loopback: true}
		got := [3]bool{Terms{}.permits(ip, true), local.permits(ip, true), local.permits(ip, false)}
		if want := [3]bool{tt.usual, tt.loopback, tt.without}; got != want {
			t.Errorf("%s: %v, want %v", tt.ip, got, want)
		}
	}
}

func TestServers(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	mux.HandleFunc("/good", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("yes")) })
	mux.Handle("/away", http.RedirectHandler("/good", http.StatusFound))
	mux.HandleFunc("/huge", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(make([]byte, maxBody+1)) })
	server := httptest.NewTLSServer(mux)
	defer server.Close()
	ca := string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, tt := range []struct {
		name, address, want string
		terms               Terms
	}{
		{"good", server.URL + "/good", "", Terms{CA: ca, Loopback: true}},
		{"byte-order mark", server.URL + "/good", "", Terms{CA: "\ufeff" + ca, Loopback: true}},
		{"redirect", server.URL + "/away", "a redirect", Terms{CA: ca, Loopback: true}},
		{"too large", server.URL + "/huge", "larger than", Terms{CA: ca, Loopback: true}},
		{"absent", server.URL + "/absent", "status 404", Terms{CA: ca, Loopback: true}},
		{"unknown authority", server.URL + "/good", "certificate", Terms{Loopback: true}},
		{"loopback", server.URL + "/good", "blocked", Terms{CA: ca}},
		{"loopback by name", strings.Replace(server.URL, "127.0.0.1", "localhost", 1) + "/good", "blocked", Terms{CA: ca}},
		{"loopback without TLS", strings.Replace(server.URL, "https", "http", 1), "--allow-loopback", Terms{}},
		{"no TLS", "http://example.com/", "must start with https", Terms{}},
		{"file", "file:///etc/passwd", "must have the form", Terms{Loopback: true}},
		{"credentials", "https://a:b@example.com/", "must have the form", Terms{}},
	} {
		body, err := tt.terms.Get(t.Context(), tt.address)
		if tt.want == "" && (err != nil || string(body) != "yes") || tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("%s: %q, %v; want %q", tt.name, body, err, tt.want)
		}
	}
}

// A database is dialled by the same rules, and loopback is not for tenants.
func TestDial(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	socket, err := net.Listen("unix", filepath.Join(t.TempDir(), "socket"))
	if err != nil {
		t.Fatal(err)
	}
	defer socket.Close()
	for _, tt := range []struct {
		name, network, address string
		terms                  Terms
		dials                  bool
	}{
		{"loopback of an operator", "tcp", l.Addr().String(), Terms{Loopback: true}, true},
		{"loopback of a tenant", "tcp", l.Addr().String(), Terms{}, false},
		{"loopback by name", "tcp", strings.Replace(l.Addr().String(), "127.0.0.1", "localhost", 1), Terms{}, false},
		{"a socket in the file system", "unix", socket.Addr().String(), Terms{Loopback: true}, false},
	} {
		c, err := tt.terms.Dial(t.Context(), tt.network, tt.address)
		if (err == nil) != tt.dials {
			t.Errorf("%s: %v", tt.name, err)
		}
		if err == nil {
			_ = c.Close()
		}
	}
}

// Each login may ask a provider, so with a slow one strangers could take all file descriptors of a
// node. The test is not parallel, because the package has one set of queues.
func TestFewRequestsAtOnce(t *testing.T) {
	var now, most atomic.Int32
	open := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		if n := now.Add(1); n > most.Load() {
			most.Store(n)
		}
		<-open
		now.Add(-1)
	}))
	defer server.Close()
	var group sync.WaitGroup
	for range 2 * atOnce {
		group.Go(func() {
			if _, err := (Terms{Loopback: true}).Get(t.Context(), server.URL); err != nil {
				t.Error(err)
			}
		})
	}
	testwait.Eventually(t, func() error {
		if n := now.Load(); n < atOnce {
			return fmt.Errorf("%d requests have arrived", n)
		}
		return nil
	})
	close(open)
	group.Wait()
	if most.Load() > atOnce || len(turns.of) > 0 {
		t.Errorf("the server had %d requests at a time, and %d lines are left", most.Load(), len(turns.of))
	}
}
