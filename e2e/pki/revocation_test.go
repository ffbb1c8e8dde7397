//go:build accept && linux

package pki

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"golang.org/x/crypto/ocsp"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// status returns a node's CRL, and whether it lists a certificate. OCSP must agree.
func (c *ca) status(n *harness.Node, d data) (crl []byte, revoked bool, err error) {
	cert, root := parse(d.Certificate), parse(c.root)
	published, err := c.web.At(n).As("").Try(c.t.Context(), "read", "pki/crl", nil)
	if err != nil {
		return nil, false, err
	}
	list := must(x509.ParseRevocationList(published.Body))
	revoked = slices.ContainsFunc(list.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(cert.SerialNumber) == 0 })
	request := must(ocsp.CreateRequest(cert, root, nil))
	for _, r := range []struct {
		method, path string
		body         []byte
	}{{"POST", "pki/ocsp", request}, {"GET", "pki/ocsp/" + url.QueryEscape(base64.StdEncoding.EncodeToString(request)), nil}} {
		response, err := c.web.At(n).As("").Try(c.t.Context(), r.method, r.path, r.body)
		if err != nil {
			return nil, false, err
		}
		if got := must(ocsp.ParseResponseForCert(response.Body, cert, root)).Status; got != map[bool]int{false: ocsp.Good, true: ocsp.Revoked}[revoked] {
			c.t.Errorf("%s: OCSP by %s has the status %d, and the CRL says revoked=%t", n.ID, r.method, got, revoked)
		}
	}
	return published.Body, revoked, nil
}

// expect checks the first response of each node. A node may be unavailable, but never wrong.
func (c *ca) expect(d data, want bool) {
	c.t.Helper()
	var first []byte
	for _, n := range c.Nodes {
		if !n.Running() {
			continue
		}
		testwait.Eventually(c.t, func() error {
			crl, revoked, err := c.status(n, d)
			if err != nil {
				return err
			}
			if first == nil {
				first = crl
			}
			if revoked != want || !bytes.Equal(crl, first) {
				c.t.Errorf("%s: revoked is %t, want %t; same CRL as the other nodes: %t", n.ID, revoked, want, bytes.Equal(crl, first))
			}
			return nil
		})
	}
}

// killAll is kill -9 for every node, and a restart.
func (c *ca) killAll() {
	for _, n := range c.Nodes {
		n.Kill()
	}
	for _, n := range c.Nodes {
		n.Start()
	}
	c.Unseal()
}

func TestRevocationReachesEveryNode(t *testing.T) {
	t.Parallel()
	c := startCA(t, 3)
	c.AwaitVoters()
	valid := c.issue()
	var revoked data
	for i := range testsize.Rounds(200, 6) {
		revoked = c.writeAt(c.Nodes[i%3], "pki/issue/web", fields{"common_name": "a.example.com"})
		c.expect(revoked, false) // which also fills the caches
		c.writeAt(c.Nodes[(i+1)%3], "pki/revoke", fields{"serial_number": revoked.Serial})
		c.expect(revoked, true)
	}
	last := c.issue()
	c.write("pki/revoke", fields{"serial_number": last.Serial})
	c.killAll()
	c.expect(last, true)
	c.expect(revoked, true)
	c.expect(valid, false)
}

// TestLeasesExpiryAndAlarms covers what the engine leaves to the leader's jobs.
func TestLeasesExpiryAndAlarms(t *testing.T) {
	t.Parallel()
	c := startCA(t, 1)
	c.write("pki/config/auto-tidy", fields{"safety_buffer": "1s"})
	c.write("pki/roles/leased", fields{"allow_any_name": true, "key_type": "ec", "ttl": "1h", "generate_lease": true, "owner": "payments"})
	leased := c.write("pki/issue/leased", fields{"common_name": "a"})
	short := c.write("pki/issue/web", fields{"common_name": "a.example.com", "ttl": "1s"})
	testwait.Eventually(t, func() error {
		if out := c.Run("", "inventory", "--owner", "payments"); !strings.Contains(out, leased.Serial) {
			return fmt.Errorf("the inventory lacks the certificate:\n%s", out)
		}
		return nil
	})
	c.write("sys/leases/revoke", fields{"lease_id": leased.LeaseID, "sync": true})
	c.write("pki/roles/long", fields{"max_ttl": "365d"})
	testwait.Eventually(t, func() error {
		_, revoked, err := c.status(c.Nodes[0], leased)
		var list data
		c.web.Must(t, "list", "pki/certs", nil, &list)
		alarms := c.web.Must(t, "read", "sys/alarms", nil).Body
		switch {
		case !revoked:
			return errors.Join(err, errors.New("the end of its lease has not revoked the certificate"))
		case len(list.Keys) != 2 || slices.Contains(list.Keys, short.Serial):
			return fmt.Errorf("the stored certificates are %v", list.Keys)
		case !bytes.Contains(alarms, []byte("mount pki: the issuer root expires")):
			return fmt.Errorf("the alarms are %s", alarms)
		}
		return nil
	})
}

const nginxConfig = `daemon off; master_process off; pid %[1]s/pid; error_log %[1]s/log info; events {}
http {
  access_log off; client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
  ssl_certificate %[1]s/server.pem; ssl_certificate_key %[1]s/server.pem; ssl_client_certificate %[1]s/root.pem; ssl_verify_client on;
  server { listen %[2]s ssl; %[3]s; return 204; }
}`

// nginx starts a server that verifies client certificates, and returns the status that one gets.
func (c *ca) nginx(program, directive string) func(data) int {
	t, dir, server, address := c.t, c.t.TempDir(), c.issue(), testnet.Reserve()+".1:8443"
	for name, text := range map[string]string{
		"server.pem": server.Certificate + "\n" + server.PrivateKey, "root.pem": c.root,
		"crl.pem": string(c.web.At(c.Nodes[1]).As("").Must(t, "read", "pki/crl/pem", nil).Body), "nginx.conf": fmt.Sprintf(nginxConfig, dir, address, directive),
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	x := exec.CommandContext(t.Context(), program, "-p", dir, "-e", dir+"/log", "-c", dir+"/nginx.conf")
	x.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if _ = x.Wait(); t.Failed() {
			t.Logf("%s", must(os.ReadFile(dir+"/log")))
		}
	})
	testwait.Eventually(t, func() error {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		return conn.Close()
	})
	return func(d data) int {
		config := &tls.Config{RootCAs: x509.NewCertPool(), ServerName: "a.example.com", Certificates: []tls.Certificate{must(d.pair())}}
		config.RootCAs.AddCert(parse(c.root))
		w := must((&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Get("https://" + address))
		_ = w.Body.Close()
		return w.StatusCode
	}
}

func TestNginxRejectsRevokedClients(t *testing.T) {
	testsize.FullOnly(t, "it needs nginx")
	program, err := exec.LookPath("nginx")
	if err != nil {
		t.Skip("needs nginx (Debian package nginx-light)")
	}
	t.Parallel()
	c := startCA(t, 3)
	c.AwaitVoters()
	var turn atomic.Int64
	responder := httptest.NewServer(&httputil.ReverseProxy{Transport: c.web.HTTP.Transport, Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(must(url.Parse(c.Nodes[turn.Add(1)%3].HTTP())))
	}})
	t.Cleanup(responder.Close)
	byOCSP := c.nginx(program, "ssl_ocsp leaf; ssl_ocsp_responder "+responder.URL+"/v1/pki/ocsp")
	valid, revoked := c.issue(), c.issue()
	check := func(when string, want int) {
		for how, status := range map[string]func(data) int{"OCSP": byOCSP, "CRL": c.nginx(program, "ssl_crl crl.pem")} {
			for range c.Nodes {
				if a, b := status(valid), status(revoked); a != 204 || b != want {
					t.Errorf("%s, by %s: the statuses are %d and %d, want 204 and %d", when, how, a, b, want)
				}
			}
		}
	}
	check("before the revocation", 204)
	c.write("pki/revoke", fields{"serial_number": revoked.Serial})
	check("after the revocation", 400)
	c.killAll()
	c.expect(revoked, true)
	check("after kill -9", 400)
}
