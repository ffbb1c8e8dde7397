//go:build linux

package attacks

import (
	"bufio"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// Old versions, other protocols and absurd certificates get no further than the handshake. What
// other certificates are worth is judged later, see TestCertificatesOfOthers.
func TestHandshakes(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	long := *elsewhere(t, w.Config.Cluster)
	for len(long.Certificate) < 200 {
		long.Certificate = append(long.Certificate, long.Certificate[1])
	}
	for name, config := range map[string]*tls.Config{
		"ten thousand names":             {NextProtos: []string{"h2"}, Certificates: []tls.Certificate{*manyNames(t)}},
		"TLS 1.2":                        {MaxVersion: tls.VersionTLS12},
		"TLS 1.0":                        {MinVersion: tls.VersionTLS10, MaxVersion: tls.VersionTLS10},
		"HTTP/1.1":                       {NextProtos: []string{"http/1.1"}},
		"Raft":                           {NextProtos: []string{"conclave/raft"}},
		"a chain of two hundred":         {NextProtos: []string{"h2"}, Certificates: []tls.Certificate{long}},
		"another protocol than the peer": {NextProtos: []string{"h2", "conclave/raft"}, CurvePreferences: []tls.CurveID{tls.X25519}},
	} {
		config.InsecureSkipVerify = true
		address := w.api(0)
		if strings.HasPrefix(name, "another") {
			address = w.peer(0)
		}
		c, err := tls.Dial("tcp", address, config)
		if err == nil {
			// The server judges after the client: only an answer would be a welcome.
			_, _ = io.WriteString(c, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\x00\x00\x00\x04\x00\x00\x00\x00\x00")
			err = refused(c, nil)
			if err == nil {
				continue
			}
			t.Errorf("%s: %v", name, err)
		}
	}
	w.secret()
}

// manyNames returns a certificate that is expensive to look at.
func manyNames(t *testing.T) *tls.Certificate {
	t.Helper()
	template := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	for i := range 10_000 {
		template.DNSNames = append(template.DNSNames, fmt.Sprintf("n%d", i))
	}
	return signedByItself(t, template)
}

func signedByItself(t *testing.T, template *x509.Certificate) *tls.Certificate {
	t.Helper()
	key, err := ca.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

// Plain text on a port of TLS, and the greeting of another protocol inside it.
func TestOtherProtocols(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	for _, address := range []string{w.api(0), w.peer(0)} {
		for _, hello := range []string{"GET / HTTP/1.1\r\nHost: x\r\n\r\n", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", "\x16\x03\x01\xff\xff", "SSH-2.0-x\r\n"} {
			c, err := net.Dial("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			_, _ = io.WriteString(c, hello)
			_ = c.SetDeadline(time.Now().Add(time.Minute))
			if b, err := io.ReadAll(io.LimitReader(c, 1000)); errors.Is(err, os.ErrDeadlineExceeded) || len(b) > 7 { // an alert of TLS has seven bytes
				t.Errorf("%q at %s is answered with %q, %v", hello, address, b, err)
			}
			_ = c.Close()
		}
	}
	c, err := tls.Dial("tcp", w.api(0), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_, _ = io.WriteString(c, "GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n")
	if r, err := http.ReadResponse(bufio.NewReader(c), nil); err == nil {
		t.Errorf("HTTP/1.1 inside TLS is answered with %s", r.Status)
	}
	web := http.Client{Transport: &http.Transport{ForceAttemptHTTP2: true, TLSClientConfig: &tls.Config{InsecureSkipVerify: true}}}
	defer web.CloseIdleConnections()
	for _, kind := range []string{"application/x-www-form-urlencoded", "multipart/form-data; boundary=x", "application/json", "application/grpc-web", ""} {
		r, err := web.Post("https://"+w.api(0)+"/conclave.v1.KV/List", kind, strings.NewReader("mount=secret&token="+w.RootToken))
		if err != nil {
			continue
		}
		_ = r.Body.Close()
		if r.StatusCode != http.StatusUnsupportedMediaType {
			t.Errorf("a body of type %q is answered with %s", kind, r.Status)
		}
	}
}

// Nodes talk to each other by a key exchange that keeps its secrets even from those who record
// today and compute later. Clients may do without, and then their audit records say so.
func TestKeyExchange(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	c, err := w.member(t, 0).net.Dial(soon(t), "n1.1", raftnet.GRPC)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	if s := c.(interface{ ConnectionState() tls.ConnectionState }).ConnectionState(); s.CurveID != tls.X25519MLKEM768 || s.DidResume {
		t.Errorf("nodes exchange keys by %v", s.CurveID)
	}
	for curve, edge := range map[tls.CurveID]string{tls.X25519MLKEM768: "grpc", tls.X25519: "grpc, classical key exchange"} {
		path := w.name()
		config := &tls.Config{InsecureSkipVerify: true, CurvePreferences: []tls.CurveID{curve}, Certificates: []tls.Certificate{*w.asOperator(t).certificate}}
		conn := connectBy(t, w.api(0), config)
		_, _ = conclavev1.NewKVClient(conn).Get(soon(t), &conclavev1.GetRequest{Path: path})
		for _, e := range w.records(t) {
			if strings.HasSuffix(e.Path, "/"+path) && e.Edge != edge {
				t.Errorf("a call over %v is on record as %q", curve, e.Edge)
			}
		}
	}
}

// What helps in development helps attackers too.
func TestNothingToLookAround(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	conn := connect(t, w.api(0), w.asOperator(t))
	for _, method := range []string{
		"/grpc.channelz.v1.Channelz/GetServers", "/conclave.peer.v1.Peer/Forward", "/conclave.v1.Setup/Init",
		"/conclave.v1.kv/Get", "/conclave.v1.KV/get", "/conclave.v1.KV/Get/", "//conclave.v1.KV/Get", "/debug/pprof/",
	} {
		err := conn.Invoke(soon(t), method, &conclavev1.StatusRequest{}, new(conclavev1.StatusResponse))
		if status.Code(err) != codes.Unimplemented {
			t.Errorf("%s: %v", method, err)
		}
	}
	// Without an identity the status tells what is needed to connect, and nothing of the cluster.
	r, err := conclavev1.NewSysClient(connect(t, w.api(0), identity{})).Status(soon(t), &conclavev1.StatusRequest{})
	if err != nil || r.ClusterId+r.NodeId+r.LeaderId != "" || r.Revision != nil || r.Shares != 0 || len(r.Alarms) > 0 {
		t.Errorf("a stranger is told %v, %v", r, err)
	}
}

// Headers are bounded, and those that name the caller have one value or none.
func TestHeaders(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	many := metadata.MD{}
	for i := range 10_000 {
		many.Append(fmt.Sprintf("x-%d", i), "x")
	}
	root := "Bearer " + w.RootToken
	for name, md := range map[string]metadata.MD{
		"a header of 1 MiB":         metadata.Pairs("x", strings.Repeat(canary, 90_000)),
		"10,000 headers":            many,
		"two tokens":                metadata.Pairs("authorization", root, "authorization", root),
		"two tokens in one":         metadata.Pairs("authorization", root+", "+root),
		"another scheme":            metadata.Pairs("authorization", "Basic "+w.RootToken),
		"a bare token":              metadata.Pairs("authorization", w.RootToken),
		"spaces around":             metadata.Pairs("authorization", "Bearer  "+w.RootToken),
		"a token in a foreign name": metadata.Pairs("x-vault-token", w.RootToken, "x-forwarded-user", "root"),
		"a namespace":               metadata.Pairs("authorization", root, "conclave-namespace", canary),
		"two namespaces":            metadata.Pairs("authorization", root, "conclave-namespace", "", "conclave-namespace", ""),
		"a long idempotency key":    metadata.Pairs("authorization", root, "conclave-idempotency-key", strings.Repeat(canary, 10)),
	} {
		for _, m := range methods("KV.Put", "Sys.ListMounts") {
			if w.changedBy(t, nil, func() {
				_, err := call(metadata.NewOutgoingContext(soon(t), md), connect(t, w.api(0), identity{}), m, requests[short(m)](w))
				if err == nil {
					t.Errorf("%s: %s is answered", name, short(m))
				} else if strings.Contains(err.Error(), canary) || strings.Contains(err.Error(), w.RootToken) {
					t.Errorf("%s: the error repeats the value: %v", name, err)
				}
			}) {
				t.Errorf("%s: %s has changed the state", name, short(m))
			}
		}
	}
}

// A machine that holds thousands of connections open and says nothing takes no place from anybody
// else.
func TestSilentConnections(t *testing.T) {
	w := newWorld(t, start(t, 1), 0)
	from := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP("127.0.0.66")}, Timeout: time.Minute}
	for _, address := range []string{w.api(0), w.peer(0)} {
		for i := range 3000 {
			c, err := from.Dial("tcp", address)
			if err != nil {
				t.Fatalf("connection %d: %v", i, err)
			}
			defer c.Close()
		}
	}
	w.secret() // over the connection that stands
	conn := connect(t, w.api(0), w.asOperator(t))
	if _, err := conclavev1.NewKVClient(conn).List(soon(t), &conclavev1.ListRequest{}); err != nil {
		t.Errorf("a new client: %v", err)
	}
	if _, err := w.member(t, 0).net.Dial(soon(t), member.ServerID("n1", 1), raftnet.GRPC); err != nil {
		t.Errorf("a new member: %v", err)
	}
}
