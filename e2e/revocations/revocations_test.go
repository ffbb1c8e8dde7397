//go:build accept && linux

// Package revocations tests with real processes that certificates stay revoked across a restore.
package revocations

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testnet"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func write(t *testing.T, dir, name, text string) string {
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// nginxArgs writes a configuration for an address of the test's own, and returns the command line.
func nginxArgs(t *testing.T, directives string) (address string, args []string) {
	program, err := exec.LookPath("nginx")
	if err != nil {
		t.Skip("needs nginx (Debian package nginx-light)")
	}
	dir := t.TempDir()
	address = net.JoinHostPort(testnet.Reserve()+".1", "8443")
	config := fmt.Sprintf(`daemon off; pid %[1]s/pid; error_log stderr; events {}
		http { access_log off; client_body_temp_path %[1]s; proxy_temp_path %[1]s; fastcgi_temp_path %[1]s; uwsgi_temp_path %[1]s; scgi_temp_path %[1]s;
		server { listen %[2]s ssl; %[3]s location / { return 204; } } }`, dir, address, directives)
	return address, []string{program, "-e", "stderr", "-p", dir, "-c", write(t, dir, "nginx.conf", config)}
}

func start(t *testing.T, args []string) {
	x := exec.Command(args[0], args[1:]...)
	x.Stderr, x.SysProcAttr = t.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
	if err := x.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = x.Process.Signal(syscall.SIGTERM); _ = x.Wait() })
}

// get makes a request on a new connection.
func get(address string, config *tls.Config) (*http.Response, error) {
	r, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}).Get("https://" + address)
	if err != nil {
		return nil, err
	}
	return r, r.Body.Close()
}

func pool(texts ...string) *x509.CertPool {
	p := x509.NewCertPool()
	for _, text := range texts {
		p.AppendCertsFromPEM([]byte(text))
	}
	return p
}

// fetch reads a list of a node anonymously.
func fetch(t *testing.T, c *harness.Cluster, path string) (status int, body string) {
	r := must(harness.HTTPS(t, string(c.Config().CA)).Get(c.Nodes[0].HTTP() + "/v1/" + path))
	defer func() { _ = r.Body.Close() }()
	return r.StatusCode, string(must(io.ReadAll(r.Body)))
}

func TestRevocationsSurviveARestore(t *testing.T) {
	t.Parallel()
	old, dir := harness.Start(t, harness.Options{Nodes: 1}), t.TempDir()
	mounts := []string{"", "team"}
	old.Run("", "namespace", "create", "team")
	pairs := map[string]tls.Certificate{}
	issue := func(namespace, name string) {
		out := filepath.Join(dir, namespace+name)
		old.Run("", "pki", "issue", name+".example.internal", "--out", out, "--namespace", cmp.Or(namespace, "/"))
		pairs[namespace+name] = must(tls.LoadX509KeyPair(out+"/tls.crt", out+"/tls.key"))
	}
	for _, namespace := range mounts {
		old.Run("", "pki", "setup", "example.internal", "--yes", "--namespace", cmp.Or(namespace, "/"))
		issue(namespace, "good")
		issue(namespace, "gone")
	}
	archive := filepath.Join(dir, "old.archive")
	old.Run("", "operator", "snapshot", "save", archive)
	for _, namespace := range mounts {
		issue(namespace, "later")
		for _, name := range []string{"gone", "later"} {
			old.Run("", "pki", "revoke", "--file", filepath.Join(dir, namespace+name, "tls.crt"), "--yes", "--namespace", cmp.Or(namespace, "/"))
		}
	}
	_, published := fetch(t, old, "pki/issuer/intermediate/crl/pem")
	_, rootList := fetch(t, old, "pki/issuer/root/crl/pem")
	old.Nodes[0].Kill()
	logs := filepath.Join(old.Nodes[0].Dir, "audit")

	restore := func(t *testing.T, flags ...string) (*harness.Cluster, string) {
		t.Parallel()
		c := harness.Start(t, harness.Options{Nodes: 1})
		out := c.Run(strings.Join(old.Shares[:3], "\n"), append([]string{"operator", "snapshot", "restore", archive}, flags...)...)
		c.Run("", "operator", "confirm", "--yes")
		return c, out
	}
	check := func(t *testing.T, c *harness.Cluster) {
		for _, namespace := range mounts {
			status, der := fetch(t, c, strings.TrimPrefix(namespace+"/pki/crl", "/"))
			crl, err := x509.ParseRevocationList([]byte(der))
			if err != nil {
				t.Fatalf("status %d: %v", status, err)
			}
			for name, revoked := range map[string]bool{"good": false, "gone": true, "later": true} {
				serial := pairs[namespace+name].Leaf.SerialNumber
				if slices.ContainsFunc(crl.RevokedCertificateEntries, func(e x509.RevocationListEntry) bool { return e.SerialNumber.Cmp(serial) == 0 }) != revoked {
					t.Errorf("%s/%s should be revoked: %t", namespace, name, revoked)
				}
			}
		}
		if !testsize.Short() {
			askNginx(t, c, dir, pairs)
		}
	}
	t.Run("with the audit log", func(t *testing.T) {
		c, out := restore(t, "--audit", logs)
		if !strings.Contains(out, "Replayed 2 lost revocations in team/pki") {
			t.Errorf("the restore says:\n%s", out)
		}
		check(t, c)
	})
	t.Run("without", func(t *testing.T) {
		c, out := restore(t)
		if status, _ := fetch(t, c, "pki/crl"); status == http.StatusOK || !strings.Contains(out, "publish no CRL or KRL") {
			t.Fatalf("the CRL has the status %d, and the restore says:\n%s", status, out)
		}
		testwait.Eventually(t, func() error {
			if status, err := c.Try("", "operator", "status"); !strings.Contains(fmt.Sprint(status, err), "lost revocations: 2") {
				return errors.New(status)
			}
			return nil
		})
		replay := []string{"operator", "revocations", "replay", "pki"}
		for want, flags := range map[string][]string{
			"incomplete": {"--list", write(t, t.TempDir(), "one.pem", published)},
			"no record":  {"--audit", filepath.Join(c.Nodes[0].Dir, "audit"), "--namespace", "team"},
		} {
			if _, err := c.Try("", append(replay, flags...)...); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%v: %v", flags, err)
			}
		}
		c.Run("", append(replay, "--list", write(t, t.TempDir(), "both.pem", "\ufeff"+strings.ReplaceAll(published+rootList, "\n", "\r\n")))...)
		c.Run("", append(replay, "--audit", logs, "--namespace", "team")...)
		check(t, c)
	})
}

// askNginx gives nginx the CRLs of a cluster, and presents the certificates of the root namespace.
func askNginx(t *testing.T, c *harness.Cluster, dir string, pairs map[string]tls.Certificate) {
	_, lists := fetch(t, c, "pki/issuer/intermediate/crl/pem")
	_, root := fetch(t, c, "pki/issuer/root/crl/pem")
	address, args := nginxArgs(t, fmt.Sprintf(`ssl_certificate %[1]s/tls.crt; ssl_certificate_key %[1]s/tls.key; ssl_client_certificate %[1]s/ca.crt;
		ssl_verify_client on; ssl_verify_depth 2; ssl_crl %[2]s;`, filepath.Join(dir, "good"), write(t, t.TempDir(), "crl.pem", lists+root)))
	start(t, args)
	roots := pool(c.Run("", "pki", "ca"))
	for name, want := range map[string]int{"good": http.StatusNoContent, "gone": http.StatusBadRequest, "later": http.StatusBadRequest} {
		var r *http.Response
		testwait.Eventually(t, func() (err error) {
			r, err = get(address, &tls.Config{ServerName: "good.example.internal", RootCAs: roots, Certificates: []tls.Certificate{pairs[name]}})
			return err
		})
		if r.StatusCode != want {
			t.Errorf("nginx responds to %s with %d", name, r.StatusCode)
		}
	}
}
