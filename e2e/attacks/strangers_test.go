//go:build linux

package attacks

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"fmt"
	"math/big"
	"net"
	"net/url"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// shows is the identity of who has a certificate of their own authority.
func shows(t *testing.T, p *testca.Pair, more ...*testca.Pair) identity {
	pair := keyPair(t, []byte(p.PEM()), []byte(p.KeyPEM()))
	for _, c := range more {
		pair.Certificate = append(pair.Certificate, c.Certificate.Raw)
	}
	return identity{certificate: pair}
}

// trust lets an authority's certificates read one secret.
func trust(t *testing.T, w *world, authority *testca.Pair) {
	t.Helper()
	operator := w.operator(t)
	for path, fields := range map[string]map[string]any{
		"sys/auth/cert":        {"type": "cert"},
		"sys/policies/acl/app": {"policy": `path "secret/data/app" { capabilities = ["read"] } path "secret/metadata/app" { capabilities = ["read"] }`},
	} {
		if _, err := operator.Call(soon(t), "write", path, fields); err != nil {
			t.Fatal(err)
		}
	}
	role := map[string]any{"certificate": authority.PEM(), "allowed_uri_sans": "spiffe://prod/*", "token_policies": "app"}
	if _, err := operator.Call(soon(t), "write", "auth/cert/certs/app", role); err != nil {
		t.Fatal(err)
	}
	if _, err := operator.KV("secret").Put(soon(t), "app", client.Bytes([]byte("v"))); err != nil {
		t.Fatal(err)
	}
}

// The API port takes every certificate as proof of a key. What that is worth is decided by who has
// issued it.
func TestCertificatesOfOthers(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	authority, evil := testca.New(t, "prod"), testca.New(t, "prod")
	trust(t, w, authority)
	uri := func(text string) []*url.URL {
		u, err := url.Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		return []*url.URL{u}
	}
	hour := func(from int) (time.Time, time.Time) {
		return time.Now().Add(time.Duration(from) * time.Hour), time.Now().Add(time.Duration(from+1) * time.Hour)
	}
	issue := func(id string, from int, by *testca.Pair) *testca.Pair {
		before, after := hour(from)
		return by.Issue(x509.Certificate{URIs: uri(id), NotBefore: before, NotAfter: after})
	}
	operator := "conclave://" + w.Config.Cluster + "/operator/first-operator"
	for _, tt := range []struct {
		name string
		who  identity
		want string
	}{
		{"trusted", shows(t, authority.SPIFFE("spiffe://prod/app")), "ok"},
		{"of an authority with the same name", shows(t, evil.SPIFFE("spiffe://prod/app")), "unauthenticated"},
		{"of that authority, which is sent along", shows(t, evil.SPIFFE("spiffe://prod/app"), evil, authority), "unauthenticated"},
		{"of another trust domain", shows(t, authority.SPIFFE("spiffe://dev/app")), "unauthenticated"},
		{"expired", shows(t, issue("spiffe://prod/app", -2, authority)), "unauthenticated"},
		{"of tomorrow", shows(t, issue("spiffe://prod/app", 24, authority)), "unauthenticated"},
		{"an operator's, by itself", shows(t, evil.Issue(x509.Certificate{URIs: uri(operator)})), "unauthenticated"},
		{"an operator's, of a trusted authority", shows(t, authority.Issue(x509.Certificate{URIs: uri(operator)})), "unauthenticated"},
		{"a node's, of a trusted authority", shows(t, authority.Issue(x509.Certificate{URIs: uri("conclave://" + w.Config.Cluster + "/node/n1/1")})), "unauthenticated"},
	} {
		_, err := conclavev1.NewKVClient(connect(t, w.api(0), tt.who)).Get(soon(t), &conclavev1.GetRequest{Path: "app"})
		if got, problem := verdict(nil, err); problem != nil || got != tt.want {
			t.Errorf("%s: %s, %v; want %s", tt.name, got, err, tt.want)
		}
	}
	var names []string
	for i := range 5000 {
		names = append(names, fmt.Sprintf("host-%d.example", i))
	}
	huge := connect(t, w.api(0), shows(t, authority.Issue(x509.Certificate{DNSNames: names})))
	if _, err := conclavev1.NewKVClient(huge).Get(soon(t), &conclavev1.GetRequest{Path: "app"}); status.Code(err) != codes.Unavailable {
		t.Errorf("a certificate with 5,000 names: %v", err)
	}
}

// Each port judges certificates for itself. A role wants the name app and the host app.prod; what
// differs from that in one thing gets nowhere.
func TestWrongCertificatesAtEveryPort(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	authority, evil := testca.New(t, "prod"), testca.New(t, "prod")
	trust(t, w, authority)
	role := map[string]any{"certificate": authority.PEM(), "allowed_uri_sans": []string{}, "allowed_common_names": "app", "allowed_dns_sans": "app.prod", "token_policies": "app"}
	if _, err := w.operator(t).Call(soon(t), "write", "auth/cert/certs/app", role); err != nil {
		t.Fatal(err)
	}
	named := func(common string, hosts ...string) x509.Certificate {
		return x509.Certificate{Subject: pkix.Name{CommonName: common}, DNSNames: hosts}
	}
	at := func(begins, ends time.Duration) x509.Certificate {
		c := named("app", "app.prod")
		c.NotBefore, c.NotAfter = time.Now().Add(begins), time.Now().Add(ends)
		return c
	}
	address, alone := named("app"), named("app", "app.prod")
	address.IPAddresses = []net.IP{net.IPv4(10, 0, 0, 1)}
	alone.SerialNumber, alone.NotAfter = big.NewInt(1), time.Now().Add(time.Hour)
	doors := w.doors(t)
	for _, tt := range []struct {
		name string
		who  identity
		ok   bool
	}{
		{"the right one", shows(t, authority.Issue(named("app", "app.prod"))), true},
		{"expired", shows(t, authority.Issue(at(-2*time.Hour, -time.Minute))), false},
		{"not valid yet", shows(t, authority.Issue(at(time.Minute, time.Hour))), false},
		{"of another authority", shows(t, evil.Issue(named("app", "app.prod"))), false},
		{"of another authority, which is sent along", shows(t, evil.Issue(named("app", "app.prod")), evil), false},
		{"signed by itself", identity{certificate: signedByItself(t, &alone)}, false},
		{"the right name for another host", shows(t, authority.Issue(named("app", "app.dev"))), false},
		{"the right host for another name", shows(t, authority.Issue(named("web", "app.prod"))), false},
		{"any host", shows(t, authority.Issue(named("app", "*.prod"))), false},
		{"an address instead of the host", shows(t, authority.Issue(address)), false},
		{"the host as a name", shows(t, authority.Issue(named("app.prod"))), false},
	} {
		for door, opens := range doors {
			if got := opens(tt.who); got != (tt.ok && door != "the nodes' port") {
				t.Errorf("%s at %s: gets in: %t", tt.name, door, got)
			}
		}
	}
}

// doors are all ways in that look at certificates.
func (w *world) doors(t *testing.T) map[string]func(identity) bool {
	authority := w.member(t, 0).authority
	call := func(who identity, act func(*grpc.ClientConn) error) bool {
		err := act(connect(t, w.api(0), who))
		if got, problem := verdict(nil, err); problem != nil || got != "ok" && got != "unauthenticated" {
			t.Errorf("a call is answered with %v", err)
		}
		return err == nil
	}
	return map[string]func(identity) bool{
		"calls without a token": func(who identity) bool {
			return call(who, func(c *grpc.ClientConn) error {
				_, err := conclavev1.NewKVClient(c).Get(soon(t), &conclavev1.GetRequest{Path: "app"})
				return err
			})
		},
		"logins": func(who identity) bool {
			return call(who, func(c *grpc.ClientConn) error {
				_, err := conclavev1.NewAuthClient(c).Login(soon(t), &conclavev1.LoginRequest{Path: "auth/cert/login"})
				return err
			})
		},
		"logins over HTTP": func(who identity) bool { return w.ask(t, 0, who, "POST", "/v1/auth/cert/login", "{}").status == 200 },
		"the nodes' port": func(who identity) bool {
			if who.certificate.Leaf == nil {
				who.certificate.Leaf, _ = x509.ParseCertificate(who.certificate.Certificate[0])
			}
			p := w.impostor(t, authority, who.certificate)
			for _, protocol := range protocols {
				if refused(p.net.Dial(soon(t), "n1.1", protocol)) != nil {
					return true
				}
			}
			return false
		},
	}
}

// Nobody is known again by an old session: each connection proves its key anew.
func TestNoSessionIsResumed(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	for address, protocol := range map[string]string{w.api(0): "h2", w.http(0): "http/1.1", w.peer(0): raftnet.GRPC} {
		config := &tls.Config{
			InsecureSkipVerify: true, ClientSessionCache: tls.NewLRUClientSessionCache(1), ServerName: "x", NextProtos: []string{protocol},
			Certificates: []tls.Certificate{*w.member(t, 0).certificate},
		}
		for range 3 {
			c, err := tls.Dial("tcp", address, config)
			if err != nil {
				t.Fatal(address, err)
			}
			_ = c.SetReadDeadline(time.Now().Add(time.Second / 2))
			_, _ = c.Read(make([]byte, 1)) // a ticket would come after the handshake
			if c.ConnectionState().DidResume {
				t.Errorf("a session with %s was resumed", address)
			}
			_ = c.Close()
		}
	}
}

// What a certificate or a role gives ends with it, also on connections and streams that are open.
func TestRevokedCallersAreCutOff(t *testing.T) {
	w := newWorld(t, start(t, 3), 0)
	authority := testca.New(t, "prod")
	trust(t, w, authority)
	operator, gone := w.operator(t), authority.SPIFFE("spiffe://prod/gone")
	call := func(verb, path string, input any) {
		if _, err := operator.Call(soon(t), verb, path, input); err != nil {
			t.Fatal(err)
		}
	}
	client, serial := w.issue(&conclavev1.IssueCertificateRequest{
		Name: "client", Role: conclavev1.Role_ROLE_CLIENT, Grants: []*conclavev1.Grant{{Path: "secret/*", Capabilities: []string{"read", "list"}}},
	})
	w.cutOff(t, client, "revoked", func() { w.must("Sys.RevokeCertificate", &conclavev1.RevokeCertificateRequest{Serial: serial}) })
	w.cutOff(t, shows(t, gone), "revoked", func() { call("write", "auth/cert/crls/ca", map[string]any{"crl": authority.Revoke(1, gone)}) })
	w.cutOff(t, shows(t, authority.SPIFFE("spiffe://prod/app")), "trusts the CA", func() { call("delete", "auth/cert/certs/app", nil) })
}

// cutOff opens connections with a watch at all nodes, ends the rights of their caller, and wants no
// more from them than the reason.
func (w *world) cutOff(t *testing.T, who identity, reason string, end func()) {
	t.Helper()
	ended, conns := make(chan error, 3), make([]*grpc.ClientConn, 3)
	for node := range conns {
		conns[node] = connect(t, w.api(node), who)
		stream, err := conclavev1.NewKVClient(conns[node]).Watch(soon(t), &conclavev1.WatchRequest{Path: "app"})
		if err == nil {
			_, err = stream.Recv()
		}
		if err != nil {
			t.Fatalf("node %d: %v", node+1, err)
		}
		go func() {
			var err error
			for err == nil {
				_, err = stream.Recv()
			}
			ended <- err
		}()
	}
	end()
	for node, old := range conns {
		for name, conn := range map[string]*grpc.ClientConn{"the open connection": old, "a new one": connect(t, w.api(node), who)} {
			if _, err := conclavev1.NewKVClient(conn).Get(soon(t), &conclavev1.GetRequest{Path: "app"}); status.Code(err) != codes.Unauthenticated {
				t.Errorf("node %d, right after, over %s: %v", node+1, name, err)
			}
		}
	}
	testwait.Eventually(t, func() error {
		if len(ended) < 3 {
			return errors.New("a stream goes on")
		}
		return nil
	})
	for range 3 {
		if err := <-ended; status.Code(err) != codes.Unauthenticated || !strings.Contains(err.Error(), reason) {
			t.Errorf("a stream ends with %v", err)
		}
	}
}
