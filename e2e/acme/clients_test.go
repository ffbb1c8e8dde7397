//go:build accept && linux

package acme

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Each client listens only on the site's loopback address, and knows only the site's directory.
func TestRealClients(t *testing.T) {
	testsize.FullOnly(t, "runs certbot, lego and Caddy")
	t.Parallel()
	for _, program := range []string{"certbot", "lego", "caddy"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("needs %s (Debian package %[1]s)", program)
		}
	}
	s, dir := newSite(t), t.TempDir()
	l, err := net.Listen("tcp", s.host+":80")
	if err != nil {
		t.Skipf("needs the permission to listen on ports 80 and 443: %v", err)
	}
	_ = l.Close()
	write := func(name string, data []byte) string {
		if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
			t.Fatal(err)
		}
		return filepath.Join(dir, name)
	}
	proxyCA := write("proxy.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.proxy.Certificate().Raw}))
	command := func(args ...string) *exec.Cmd {
		x := exec.CommandContext(t.Context(), args[0], args[1:]...)
		x.Dir, x.SysProcAttr = dir, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
		x.Env = []string{"HOME=" + dir, "PATH=" + os.Getenv("PATH"), "REQUESTS_CA_BUNDLE=" + proxyCA, "LEGO_CA_CERTIFICATES=" + proxyCA}
		return x
	}
	run := func(args ...string) {
		t.Helper()
		if out, err := command(args...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", args[0], err, out)
		}
	}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(s.Run("", "read", "--field", "certificate", "pki/cert/ca")))
	issued := func(file, name string) *x509.Certificate {
		t.Helper()
		block, _ := pem.Decode(must(os.ReadFile(filepath.Join(dir, file))))
		c := must(x509.ParseCertificate(block.Bytes))
		if _, err := c.Verify(x509.VerifyOptions{DNSName: name, Roots: roots}); err != nil {
			t.Errorf("%s: %v", file, err)
		}
		return c
	}

	certbot := func(args ...string) {
		t.Helper()
		run(append([]string{"certbot", "-n", "--server", s.directory(), "--config-dir", "cb", "--work-dir", "cb", "--logs-dir", "cb"}, args...)...)
	}
	id, key := s.bindingKey()
	s.losingLeader(func() {
		certbot("certonly", "--agree-tos", "--register-unsafely-without-email", "--eab-kid", id, "--eab-hmac-key", key,
			"--standalone", "--http-01-address", s.host, "-d", "a.example.test")
	})
	certbot("certonly", "--manual", "--preferred-challenges", "dns", "--manual-auth-hook", "printenv CERTBOT_VALIDATION >>"+s.records, "-d", "*.w.example.test", "-d", "w.example.test")
	issued("cb/live/w.example.test/cert.pem", "x.w.example.test")
	c := issued("cb/live/a.example.test/cert.pem", "a.example.test")
	certbot("revoke", "--cert-path", "cb/live/a.example.test/cert.pem", "--reason", "superseded", "--no-delete-after-revoke")
	s.mustBeRevoked(c.SerialNumber)

	id, key = s.bindingKey()
	lego := func(action string) {
		t.Helper()
		run("lego", "-a", "-m", "a@example.test", "-s", s.directory(), "--path", "lg", "-d", "b.example.test", "--dns.resolvers", s.resolver,
			"--eab", "--kid", id, "--hmac", key, "--tls", "--tls.port", s.host+":443", action)
	}
	s.losingLeader(func() { lego("run") })
	c = issued("lg/certificates/b.example.test.crt", "b.example.test")
	lego("revoke")
	s.mustBeRevoked(c.SerialNumber)

	id, key = s.bindingKey()
	caddy := command("caddy", "run", "--adapter", "caddyfile", "--config", write("Caddyfile", fmt.Appendf(nil, caddyfile, s.host, dir, s.directory(), proxyCA, id, key)))
	caddy.Stderr = t.Output()
	s.losingLeader(func() {
		if err := caddy.Start(); err != nil {
			t.Fatal(err)
		}
		defer func() { _ = caddy.Process.Kill(); _ = caddy.Wait() }()
		testwait.Within(t, 2*time.Minute, func() error {
			conn, err := tls.Dial("tcp", s.host+":443", &tls.Config{ServerName: "c.example.test", RootCAs: roots})
			if err == nil {
				_ = conn.Close()
			}
			return err
		})
	})
}

// The file names its issuer and test_dir, because Caddy would fall back to public CAs.
const caddyfile = `{
	admin off
	default_bind %[1]s
	storage file_system %[2]s/caddy
	skip_install_trust
}
c.example.test {
	bind %[1]s
	tls {
		issuer acme {
			dir %[3]s
			test_dir %[3]s
			trusted_roots %[4]s
			eab %[5]s %[6]s
		}
	}
	respond hello
}
`
