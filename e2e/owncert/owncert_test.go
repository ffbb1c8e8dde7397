//go:build accept && linux

package owncert

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testguide"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// company has a cluster whose second node is also reached as "localhost", the only hostname that
// resolves everywhere.
type company struct {
	*testing.T
	cluster      *harness.Cluster
	node         *harness.Node
	dir          string
	root, issuer *testca.Pair
	// api is the gRPC address of the node. The same port of localhost leads to it, unless blocked.
	api     string
	blocked atomic.Bool
}

func (c *company) check(err error) {
	if c.Helper(); err != nil {
		c.Fatal(err)
	}
}

func (c *company) save(name, text string) string {
	file := filepath.Join(c.dir, name)
	c.check(os.WriteFile(file, []byte(text), 0o600))
	return file
}

// forward passes a port of localhost through to the address that target returns for it.
func (c *company) forward(target func(port string) string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	c.check(err)
	c.Cleanup(func() { _ = l.Close() })
	_, port, _ := net.SplitHostPort(l.Addr().String())
	go func() {
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			go func() {
				defer in.Close()
				if out, err := net.Dial("tcp", target(port)); err == nil {
					go func() { _, _ = io.Copy(out, in); _ = out.Close() }()
					_, _ = io.Copy(in, out)
				}
			}()
		}
	}()
	return port
}

func (c *company) url(port string) string {
	return "https://localhost:" + c.forward(func(string) string { return c.node.Address + ":" + port })
}

func newCompany(t *testing.T) *company {
	c := &company{T: t, dir: t.TempDir(), root: testca.New(t, "Company Root")}
	c.issuer = c.root.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "Issuing"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign})
	c.save("trust.pem", c.root.PEM())
	c.cluster = harness.Start(t, harness.Options{Nodes: 2, Configure: func(n *harness.Node) {
		if n.ID != "n2" {
			return
		}
		c.node, c.api = n, n.Address+":"+c.forward(func(port string) string {
			if c.blocked.Load() {
				return ""
			}
			return n.Address + ":" + port
		})
		text, err := os.ReadFile(n.ConfigFile())
		c.check(err)
		settings := fmt.Sprintf("ui = true\nlisten {\ntls_cert_file = \"%s/tls.crt\"\ntls_key_file = \"%[1]s/tls.key\"\ntls_names = [\"localhost\"]", c.dir)
		edited := strings.NewReplacer("listen {", settings, n.API(), c.api, "names     = [", `names = ["conclave.internal", `).Replace(string(text))
		c.check(os.WriteFile(n.ConfigFile(), []byte(edited), 0o600))
	}})
	return c
}

// try runs a script as a person who has only the company's root.
func (c *company) try(url, script string) (string, error) {
	x := exec.CommandContext(c.Context(), "bash", "-ec", script)
	inherited := slices.DeleteFunc(c.cluster.Environment(), func(v string) bool { // curl prefers these
		return strings.HasPrefix(v, "SSL_CERT_DIR=") || strings.HasPrefix(v, "CURL_CA_BUNDLE=")
	})
	x.Dir, x.Env = c.dir, append(inherited, "HOME="+c.TempDir(), "SSL_CERT_FILE="+c.dir+"/trust.pem",
		"VAULT_ADDR="+url, "VAULT="+harness.VaultProgram(c), "no_proxy=*")
	out, err := x.CombinedOutput()
	return string(out), err
}

func (c *company) expect(url, script, want string) {
	c.Helper()
	if out, err := c.try(url, script); err != nil || !strings.Contains(out, want) {
		c.Errorf("%s: want %q, got %v\n%s", script, want, err, out)
	}
}

const login = `conclave login --addr $VAULT_ADDR --method userpass username=ada < password`

func (c *company) clientsWork(url, address string) {
	c.Helper()
	c.expect(url, `curl -fsS $VAULT_ADDR/v1/sys/health; curl -fsSL $VAULT_ADDR/ui/`, "<html")
	c.expect(url, `$VAULT login -no-print -method=userpass username=ada password=@password; $VAULT token lookup -format=json | grep display_name`, "ada")
	c.expect(url, login+` -o json; conclave whoami | grep ada`, `"`+address)
}

func (c *company) served(address, name string) *x509.Certificate {
	conn, err := tls.Dial("tcp", address, &tls.Config{ServerName: name, InsecureSkipVerify: true})
	c.check(err)
	defer conn.Close()
	return conn.ConnectionState().PeerCertificates[0]
}

// await waits until a certificate is served, if one is given, and the status has or lacks an alarm.
func (c *company) await(leaf *testca.Pair, alarm string) {
	c.Helper()
	testwait.Eventually(c, func() error {
		if leaf != nil && !c.served(c.node.Address+":8200", "localhost").Equal(leaf.Certificate) {
			return fmt.Errorf("the certificate %s is not served", leaf.Certificate.SerialNumber)
		}
		status, err := c.try("", "HOME="+c.cluster.Home()+" CONCLAVE_ADDR="+c.api+" conclave operator status -o json")
		if !strings.Contains(status, `"members"`) || !strings.Contains(status, alarm) || alarm == "" && strings.Contains(status, "the HTTP port") {
			return fmt.Errorf("want the alarm %q: %v\n%s", alarm, err, status)
		}
		return nil
	})
}

func TestClientsNeedOnlyTheCompanysCA(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	url, names := c.url("8200"), []string{"localhost"}
	c.cluster.Run("", "auth", "enable", "userpass")
	c.cluster.Run("", "write", "auth/userpass/users/ada", "password=@"+c.save("password", randpass.New()))
	c.cluster.Run("", "auth", "enable", "cert")
	c.cluster.Run("", "write", "auth/cert/certs/web", "certificate=@"+c.dir+"/trust.pem", "allowed_common_names=web")
	web := c.root.Issue(x509.Certificate{Subject: pkix.Name{CommonName: "web"}})
	c.save("web.pem", web.PEM()+web.KeyPEM())
	c.save("cluster-ca.pem", string(c.cluster.Config().CA))

	c.await(nil, "no such file")
	c.expect(url, "! "+login, "cannot verify the certificate")

	first := c.issuer.Issue(x509.Certificate{DNSNames: names, NotBefore: time.Now().Add(-24 * time.Hour), NotAfter: time.Now().Add(30 * time.Minute)})
	c.save("tls.crt", first.PEM()+c.issuer.PEM())
	c.save("tls.key", first.KeyPEM())
	c.await(first, "the certificate expires at")
	c.clientsWork(url, "localhost:")

	second := c.issuer.Issue(x509.Certificate{DNSNames: names})
	c.save("tls.crt", strings.ReplaceAll(second.KeyPEM()+c.root.PEM()+c.issuer.PEM()+second.PEM(), "\n", "\r\n"))
	c.await(first, "no certificate matches the private key")
	c.expect(url, "! conclave server --check-config --config "+c.node.ConfigFile(), "no certificate matches")
	c.save("tls.key", second.KeyPEM())
	c.await(second, "")
	c.clientsWork(url, "localhost:")
	c.expect(url, `$VAULT login -no-print -method=cert -client-cert web.pem -client-key web.pem
		conclave login --addr $VAULT_ADDR/ui/ --method cert --cert web.pem --key web.pem`, "Logged in")
	c.expect(url, "curl -fsS "+c.node.Telemetry()+"/metrics", `{of="http"}`)

	if own := c.served(c.api, "localhost"); own.Equal(second.Certificate) || !own.Equal(c.served(c.node.Address+":8200", "conclave.internal")) {
		t.Error("the gRPC port or another name lacks the node certificate")
	}
	c.expect(c.node.HTTP(), login+" --ca cluster-ca.pem", "Logged in")
	c.expect(strings.Replace(url, "https", "http", 1), "! "+login, "one https URL")

	c.blocked.Store(true)
	c.startNginx(second)
	c.clientsWork(c.url("8443"), c.api)
}

// startNginx runs the recipe of the manual on port 8443 of the node's address.
func (c *company) startNginx(leaf *testca.Pair) {
	program, err := exec.LookPath("/usr/sbin/nginx")
	if err != nil {
		c.Skip("needs nginx (Debian package nginx-light)")
	}
	c.save("vault.crt", leaf.PEM()+c.issuer.PEM())
	c.save("vault.key", leaf.KeyPEM())
	address := c.node.Address
	recipe := strings.NewReplacer("/etc/nginx", c.dir, "listen 443", "listen "+address+":8443", "10.0.0.1", address, "10.0.0.2", address, "10.0.0.3", address).
		Replace(testguide.Blocks(testguide.Document(c, "operate/proxies.md"), "nginx")[0])
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		recipe += fmt.Sprintf("%s_temp_path %s/%[1]s;\n", kind, c.dir)
	}
	x := exec.CommandContext(c.Context(), program, "-e", "stderr", "-c",
		c.save("nginx.conf", fmt.Sprintf("daemon off; master_process off; pid %s/nginx.pid; events {}\nhttp { access_log off;\n%s}", c.dir, recipe)))
	x.Stderr, x.SysProcAttr = c.Output(), &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	c.check(x.Start())
	c.Cleanup(func() { _ = x.Wait() })
	testwait.Eventually(c, func() error { _, err := os.Stat(c.dir + "/nginx.pid"); return err })
}
