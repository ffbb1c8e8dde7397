//go:build accept && linux

package terraform

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

// otherHost stands for another machine. It exists only in the network namespace of a test.
const otherHost = "10.77.0.1"

// inOwnNetwork runs a top-level test again in a new network namespace, and returns true there.
func inOwnNetwork(t *testing.T) bool {
	const marker = "CONCLAVE_TEST_OWN_NETWORK"
	if os.Getenv(marker) != "" {
		return true
	}
	if _, err := exec.LookPath("ip"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and ip (Debian package iproute2)")
	}
	x := exec.CommandContext(t.Context(), "sh", "-ec", "ip link set lo up; ip address add "+otherHost+`/32 dev lo; exec "$@"`, "sh",
		os.Args[0], "-test.v", "-test.timeout=25m", "-test.run=^"+t.Name()+"$")
	x.Env, x.SysProcAttr = append(os.Environ(), marker+"=1"), &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWNET, Pdeathsig: syscall.SIGKILL}
	if out, err := x.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")) {
		t.Fatalf("%v\n%s", err, out)
	}
	return false
}

// relay makes a loopback server reachable at the workspace's host, and returns its address or URL
// there.
func (w *workspace) relay(address string) string {
	if w.host == loopback {
		return address
	}
	scheme, port, _ := strings.Cut(address, loopback)
	l, err := net.Listen("tcp", w.host+port)
	if err != nil {
		w.t.Fatal(err)
	}
	w.t.Cleanup(func() { _ = l.Close() })
	pass := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			if server, err := net.Dial("tcp", loopback+port); err != nil {
				_ = client.Close()
			} else {
				go pass(client, server)
				go pass(server, client)
			}
		}
	}()
	return scheme + w.host + port
}

// standIn serves AWS, and a Kubernetes API that rejects the tokens of all pods.
func (w *workspace) standIn() (url, ca string) {
	authority := testca.New(w.t, "stand-in")
	leaf := authority.Issue(x509.Certificate{IPAddresses: []net.IP{net.ParseIP(w.host)}})
	pair, err := tls.X509KeyPair([]byte(leaf.PEM()), []byte(leaf.KeyPEM()))
	if err != nil {
		w.t.Fatal(err)
	}
	routes := http.NewServeMux()
	routes.Handle("/", w.aws)
	routes.HandleFunc("/apis/authentication.k8s.io/v1/tokenreviews", func(response http.ResponseWriter, _ *http.Request) {
		response.WriteHeader(http.StatusCreated)
		_, _ = io.WriteString(response, `{"status": {"authenticated": false}}`)
	})
	s := httptest.NewUnstartedServer(routes)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	s.StartTLS()
	w.t.Cleanup(s.Close)
	return w.relay(s.URL), authority.PEM()
}
