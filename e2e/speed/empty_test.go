//go:build accept && linux

package speed

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/client/clienttest"
	"github.com/conclave-secrets/conclave/crypto/ca"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/admission"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/transport/grpcapi"
	"github.com/conclave-secrets/conclave/transport/mtls"
)

// Servers with nothing behind them show what TLS and the protocol cost. Each is a process of this
// program, so that its CPU time can be read.

const ordersVariable = "CONCLAVE_EMPTY_SERVER"

// emptyServer is the configuration of such a process.
type emptyServer struct {
	Address, CA, Certificate, Key string
	GRPC                          bool
}

// startProcess runs this program as a server, and returns its process once it listens.
func startProcess(t *testing.T, s emptyServer) int {
	text, err := json.Marshal(s)
	if err != nil {
		t.Fatal(err)
	}
	process := exec.Command(os.Args[0])
	process.Env = append(os.Environ(), ordersVariable+"="+string(text))
	process.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = process.Process.Kill()
		_ = process.Wait()
	})
	testwait.Eventually(t, func() error {
		c, err := net.Dial("tcp", s.Address)
		if err == nil {
			_ = c.Close()
		}
		return err
	})
	return process.Process.Pid
}

// TestMain is also the server that startProcess starts.
func TestMain(m *testing.M) {
	text := os.Getenv(ordersVariable)
	if text == "" {
		os.Exit(m.Run())
	}
	log.Fatal(serve(text))
}

func serve(orders string) error {
	var s emptyServer
	if err := json.Unmarshal([]byte(orders), &s); err != nil {
		return err
	}
	certificate, err := tls.X509KeyPair([]byte(s.Certificate), []byte(s.Key))
	if err != nil {
		return err
	}
	if s.GRPC {
		return serveGRPC(s, certificate)
	}
	return serveEcho(s, certificate)
}

// startEcho runs an HTTPS server that answers a request for the path N with N bytes.
func startEcho(t *testing.T) *system {
	host := clienttest.Addresses(1)[0].Host
	authority := testca.New(t, "echo")
	leaf := authority.Issue(x509.Certificate{IPAddresses: []net.IP{net.ParseIP(host)}})
	pid := startProcess(t, emptyServer{Address: host + ":8200", Certificate: leaf.PEM(), Key: leaf.KeyPEM()})
	return &system{t: t, pids: []int{pid}, web: harness.HTTPS(t, authority.PEM()), urls: []string{"https://" + host + ":8200"}}
}

// echoed is a way that exchanges the sizes of one of the system's requests with an echo server.
func (s *system) echoed(echo *system, x request, clients int) load.Way {
	sample, err := s.send(s.t.Context(), x, 0)
	if err != nil {
		s.t.Fatal(err)
	}
	echo.token = s.token
	return echo.way(request{x.method, strconv.Itoa(len(sample)), x.body}, clients)
}

func serveEcho(s emptyServer, certificate tls.Certificate) error {
	answer := bytes.Repeat([]byte("x"), 64<<10)
	h := http.Server{
		Addr: s.Address, TLSConfig: &tls.Config{Certificates: []tls.Certificate{certificate}, MinVersion: tls.VersionTLS13},
		Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, err := io.Copy(io.Discard, r.Body); err != nil {
				return
			}
			n, _ := strconv.Atoi(strings.TrimPrefix(r.URL.Path, "/v1/"))
			w.Header().Set("Content-Type", "application/json")
			_, _ = w.Write(answer[:n])
		}),
	}
	return h.ListenAndServeTLS("", "")
}

// startEmpty runs gRPC servers that answer at once, and returns a client of them and their
// processes.
func startEmpty(t *testing.T, n int) (*client.KV, []int) {
	t.Helper()
	const cluster = "empty"
	authority, err := ca.New(cluster, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	issue := func(role ca.Role) (certificate, key string) {
		k, err := ca.NewKey()
		if err != nil {
			t.Fatal(err)
		}
		request, err := ca.Request(k)
		if err != nil {
			t.Fatal(err)
		}
		subject := ca.Subject{Cluster: cluster, Role: role, Name: "x"}
		if role == ca.Node {
			subject.Incarnation = 1
		}
		der, _, err := authority.Issue(request, ca.Terms{Subject: subject, Now: time.Now(), TTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		text, err := ca.EncodeKey(k)
		if err != nil {
			t.Fatal(err)
		}
		return string(ca.EncodeCertificates(der)), string(text.Expose())
	}
	root := string(ca.EncodeCertificates(authority.Certificate()))
	config := client.Config{Cluster: cluster, CA: []byte(root)}
	certificate, key := issue(ca.Operator)
	config.Certificate, config.Key = []byte(certificate), []byte(key)
	var pids []int
	for _, a := range clienttest.Addresses(n) {
		s := emptyServer{Address: a.Listen.API, CA: root, GRPC: true}
		s.Certificate, s.Key = issue(ca.Node)
		pids = append(pids, startProcess(t, s))
		config.Addresses = append(config.Addresses, s.Address)
	}
	return clienttest.Connect(t, config).KV(""), pids
}

func serveGRPC(s emptyServer, certificate tls.Certificate) error {
	roots, err := ca.ParseCertificates([]byte(s.CA))
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", s.Address)
	if err != nil {
		return err
	}
	g := grpcapi.NewServer(mtls.New(roots[0], certificate), new(admission.Budget), slog.New(slog.DiscardHandler))
	conclavev1.RegisterKVServer(g, emptyKV{answer: &conclavev1.GetResponse{
		Value: &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: make([]byte, valueSize)}}, Version: &conclavev1.Version{Version: 1},
	}})
	return g.Serve(l)
}

type emptyKV struct {
	conclavev1.UnimplementedKVServer
	answer *conclavev1.GetResponse
}

func (e emptyKV) Get(context.Context, *conclavev1.GetRequest) (*conclavev1.GetResponse, error) {
	return e.answer, nil
}

func (e emptyKV) Put(context.Context, *conclavev1.PutRequest) (*conclavev1.PutResponse, error) {
	return &conclavev1.PutResponse{Version: e.answer.Version}, nil
}
