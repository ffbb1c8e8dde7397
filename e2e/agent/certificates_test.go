//go:build accept && linux

package agent

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/randpass"
	"github.com/conclave-secrets/conclave/internal/sshkey"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// run runs a command line of the operator, whose arguments have no spaces.
func (s *site) run(line string, args ...any) string {
	s.Helper()
	out, err := s.cluster.Try("", strings.Fields(fmt.Sprintf(line, args...))...)
	s.must(err)
	return out
}

// mountPKI creates a root, an intermediate that is the default issuer, and the role web. It returns
// a pool with only the root.
func (s *site) mountPKI() *x509.CertPool {
	s.run("secrets enable pki --max-lease-ttl 87600h")
	root := s.run("write --field certificate pki/root/generate/internal common_name=root issuer_name=root key_type=ec ttl=87600h")
	csr := s.run("write --field csr pki/intermediate/generate/internal common_name=intermediate key_type=ec")
	signed := s.run("write --field certificate pki/root/sign-intermediate csr=@%s common_name=intermediate ttl=8760h", s.save("csr", csr))
	var imported []string
	s.must(json.Unmarshal([]byte(s.run("write -o json pki/intermediate/set-signed certificate=@%s", s.save("signed", signed))), &struct {
		Issuers *[]string `json:"imported_issuers"`
	}{&imported}))
	s.run("write pki/config/issuers default=%s", imported[0])
	s.run("write pki/roles/web allowed_domains=example allow_subdomains=true key_type=ec ttl=2160h")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(root))
	return roots
}

// addUser creates a user who can get certificates, and a context of the same name.
func (s *site) addUser(name string) {
	password := s.save(name+".password", randpass.New())
	s.run("write auth/userpass/users/%s password=@%s token_policies=ssh-user,web", name, password)
	s.run("login --context %s --method userpass username=%[1]s password=@%s", name, password)
}

// startAgent returns when the agent has written its files.
func (s *site) startAgent(name, config string) {
	s.Helper()
	x := exec.Command(s.binary, "agent", "--config", s.save(name+".hcl", config))
	x.Env = []string{"HOME=" + s.dir}
	s.start(x)
	testwait.Eventually(s, func() error { _, err := s.cluster.Try("", "agent", "ready", s.path(name)); return err })
}

// startHost runs sshd and an agent without an identity, as `conclave ssh setup` describes them.
func (s *site) startHost(moreTrust, moreSSHD string, principals ...string) {
	var setup struct {
		Agent string `json:"agent_config"`
		SSHD  string `json:"sshd_config"`
	}
	s.must(json.Unmarshal([]byte(s.run("ssh setup -o json")), &setup))
	here := strings.NewReplacer("/var/lib/conclave-agent/ssh/trust", s.path("trust")).Replace
	s.startAgent("trust", here(setup.Agent)+moreTrust+fmt.Sprintf("cluster {\naddresses = [%q]\nca_file = \"ca.crt\"\n}\n", s.cluster.Nodes[0].API()))
	s.sshd(here(setup.SSHD)+moreSSHD, principals...)
}

func TestLoginWithConclaveSSH(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	me, err := user.Current()
	s.must(err)
	s.newHostKey()
	s.run("secrets enable ssh --path hosts")
	hostCA := s.run("write --field public_key hosts/config/ca key_type=ed25519")
	s.run("write hosts/roles/r key_type=ca allow_host_certificates=true allowed_domains=example allow_subdomains=true")
	s.startAgent("files", fmt.Sprintf(`directory = %q
certificate "host" {
  path            = "hosts/sign/r"
  public_key_file = "host.pub"
  parameters      = { cert_type = "host", valid_principals = "web.example" }
}
`, s.path("files"))+s.connection)
	s.startHost("", "HostCertificate "+s.path("files", "host-cert.pub"), "ada", me.Username)
	config := s.sshConfig("@cert-authority *.example " + hostCA)
	s.run("auth enable userpass")
	s.addUser("ada")
	s.addUser("root")
	s.run("write ssh/roles/shared key_type=ca allow_user_certificates=true allowed_users=%s", me.Username)

	temporary, err := os.MkdirTemp(s.dir, "")
	s.must(err)
	for line, want := range map[string]string{
		"--context ada ssh --principal ada":   "exit status 7: in",
		"ssh --role shared":                   "exit status 7: in", // for the user that ssh names
		"--context ada ssh --principal bob":   "bob is not a valid value",
		"--context root ssh --principal root": "root is not a valid value",
		"--context ada ssh --role shared":     "permission denied",
	} {
		// The remote command lists the files of this one, since both run on this machine.
		x := s.conclave(append(strings.Fields(line), "web.example", "-F", config, "echo in $(find "+temporary+" -type f); exit 7")...)
		x.Env = append(x.Env, "TMPDIR="+temporary)
		out, err := x.CombinedOutput()
		if got := fmt.Sprint(err, ": ", string(out)); !strings.Contains(got, want) || strings.Contains(got, temporary) {
			t.Errorf("%s: got %q, want %q and no file", line, got, want)
		}
	}
	if left, _ := os.ReadDir(temporary); len(left) > 0 {
		t.Errorf("%v is left behind", left)
	}
	if again := s.run("ssh setup"); strings.Contains(again, "Created") {
		t.Errorf("a second setup changes something: %s", again)
	}
}

func TestOrderLocksAHolderOutOfSSHDAndNginx(t *testing.T) {
	testsize.Alone(t)
	s := newSite(t)
	roots := s.mountPKI()
	s.newHostKey()
	s.startHost(fmt.Sprintf(`trust "ca.crt" { paths = ["pki/ca_chain"] }
trust "crl.pem" {
  paths = ["pki/crl/pem", "pki/issuer/root/crl/pem"]
  on_change {
    signal   = "HUP"
    pid_file = %q
  }
}
`, s.path("nginx.pid")), "", "ada", "bob")
	hostKey, err := os.ReadFile(s.path("host.pub"))
	s.must(err)
	config := s.sshConfig("web.example " + string(hostKey))
	s.runNginx("tls.pem", "tls.pem", fmt.Sprintf("ssl_verify_client on; ssl_verify_depth 2; ssl_client_certificate %s; ssl_crl %s;", s.path("trust", "ca.crt"), s.path("trust", "crl.pem")),
		"--certificate", "tls=pki/issue/web?common_name=web.example")

	s.run("auth enable userpass")
	s.write("sys/policies/acl/web", map[string]string{"policy": `path "pki/issue/web" { capabilities = ["update"] }`})
	clients := map[string]tls.Certificate{}
	for _, name := range []string{"ada", "bob"} {
		s.addUser(name)
		key := sshkey.New()
		s.must(os.WriteFile(s.path(name), []byte(key.PEM()), 0o600))
		s.save(name+"-cert.pub", s.run("--context %s write --field signed_key ssh/sign/user public_key=@%s", name, s.save(name+".pub", key.Public())))
		bundle := []byte(s.run("--context %s write --field certificate pki/issue/web common_name=%[1]s.example format=pem_bundle", name))
		clients[name], err = tls.X509KeyPair(bundle, bundle)
		s.must(err)
	}
	// state is what sshd and nginx do with the certificates of a user.
	state := func(name, want string) func() error {
		return func() error {
			out, _ := exec.Command("ssh", "-F", config, "-i", s.path(name), "web.example", "echo in").CombinedOutput()
			status, _, err := s.get(roots, clients[name])
			if got := fmt.Sprintf("%s %d", strings.TrimSpace(string(out)), status); err != nil || !strings.HasSuffix(got, want) {
				return fmt.Errorf("%s gets %q, want %q: %v", name, got, want, err)
			}
			return nil
		}
	}
	const accepted, rejected = "in 200", "Permission denied (publickey). 400"
	s.must(state("ada", accepted)())

	for _, name := range []string{"first", "second"} {
		s.run("operator cert issue %s --operator --out %s", name, s.path(name))
		s.run("login --context %s --cert %s --key %s", name, s.path(name, "client.crt"), s.path(name, "client.key"))
	}
	s.run("breakglass setup --approvers first,second --threshold 2")
	s.run("--context first breakglass order alias=ada --do revoke --incident lost --reason laptop --yes")
	s.run("--context second approval approve --kind breakglass lost --yes")
	approved := time.Now()
	testwait.Within(t, testsize.Deadline(t, 5*time.Second), state("ada", rejected))
	took := time.Since(approved)
	s.must(state("bob", accepted)())
	harness.Report(t, "within 5 s", "sshd and nginx rejected the holder %v after the order was approved", took.Round(100*time.Millisecond))
}

// underLoad sends requests to nginx until its certificate has changed so often after change was
// called, and returns the last certificate. No request may fail.
func (s *site) underLoad(roots *x509.CertPool, changes int, change func()) *x509.Certificate {
	s.Helper()
	var requests atomic.Int64
	var done atomic.Bool
	var clients errgroup.Group
	for range 2 {
		clients.Go(func() error {
			for tick := time.Tick(10 * time.Millisecond); !done.Load(); <-tick {
				if status, _, err := s.get(roots); err != nil || status != 200 {
					return fmt.Errorf("a request fails with status %d: %v", status, err)
				}
				requests.Add(1)
			}
			return nil
		})
	}
	defer func() {
		done.Store(true)
		s.must(clients.Wait())
		harness.Report(s, "no failed request", "%d requests succeeded across %d replacements", requests.Load(), changes)
	}()
	_, last, err := s.get(roots)
	s.must(err)
	change()
	for range changes {
		testwait.Eventually(s, func() error {
			_, served, err := s.get(roots)
			if s.must(err); !served.NotAfter.After(last.NotAfter) {
				return errors.New("nginx still serves the previous certificate")
			}
			last = served
			return nil
		})
	}
	return last
}

// runNginx serves TLS on port 8443 under `conclave run`, with files of the given names.
func (s *site) runNginx(certificate, key, directives string, flags ...string) {
	server := s.nginx(fmt.Sprintf("ssl_certificate %s; ssl_certificate_key %s; %s", s.path("web", certificate), s.path("web", key), directives))
	s.serve("8443", s.conclave(slices.Concat([]string{"run", "--files", s.path("web"), "--signal", "HUP", "--jitter", "0"}, flags, []string{"--"}, server)...))
}

func TestNginxServesTheRotatedCertificate(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	roots, other := s.mountPKI(), testca.New(t, "other")
	roots.AppendCertsFromPEM([]byte(other.PEM()))
	old := other.Issue(x509.Certificate{
		Subject: pkix.Name{CommonName: "web.example"}, DNSNames: []string{"web.example"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth},
		NotBefore: time.Now().Add(-70 * 24 * time.Hour), NotAfter: time.Now().Add(20 * 24 * time.Hour),
	})
	s.run("kv put secret/web/tls certificate=@%s private_key=@%s --class tls-cert", s.save("old.crt", old.PEM()), s.save("old.key", old.KeyPEM()))
	s.runNginx("CERTIFICATE", "PRIVATE_KEY", "", "--path", "secret/web/tls")
	served := s.underLoad(roots, 1, func() {
		s.run("rotation policy web path=secret/web/* renew_before=30d rotator=pki role=pki/issue/web --yes")
	})
	if served.Issuer.CommonName != "intermediate" || time.Until(served.NotAfter) < 80*24*time.Hour {
		t.Errorf("nginx serves a certificate of %s until %v", served.Issuer, served.NotAfter)
	}
}

func TestNginxNeverServesAnExpiredCertificate(t *testing.T) {
	testsize.FullOnly(t, "each renewal has only five seconds")
	testsize.Alone(t)
	s := newSite(t)
	roots := s.mountPKI()
	s.runNginx("tls.crt", "tls.key", "", "--certificate", "tls=pki/issue/web?common_name=web.example&ttl=15s")
	s.underLoad(roots, 3, func() {})
}
