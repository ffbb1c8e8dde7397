//go:build accept && linux

package agent

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/conclave-secrets/conclave/internal/sshkey"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// program returns the path of a server from Debian, and skips the test without it.
func (s *site) program(name, pkg string) string {
	path, err := exec.LookPath("/usr/sbin/" + name)
	if err != nil {
		s.Skipf("needs %s (Debian package %s)", name, pkg)
	}
	return path
}

// host is a loopback address that no other test uses.
func (s *site) host() string { return s.cluster.Nodes[0].Address }

// serve runs a server until the test ends, and waits until it listens. SIGTERM lets it stop its
// children.
func (s *site) serve(port string, x *exec.Cmd) {
	s.Helper()
	stop := s.start(x)
	s.Cleanup(func() { _ = stop(syscall.SIGTERM) })
	testwait.Eventually(s, func() error {
		conn, err := net.Dial("tcp", s.host()+":"+port)
		if err == nil {
			_ = conn.Close()
		}
		return err
	})
}

// conclave returns a command of the operator.
func (s *site) conclave(args ...string) *exec.Cmd {
	x := exec.Command(s.binary, args...)
	x.Env = s.cluster.Environment()
	return x
}

// nginx returns the command line of a TLS server on port 8443, with the PID file nginx.pid.
func (s *site) nginx(directives string) []string {
	var temporary strings.Builder
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		fmt.Fprintf(&temporary, "%s_temp_path %s; ", kind, s.path(kind))
	}
	config := s.save("nginx.conf", fmt.Sprintf("daemon off; pid %s; events {}\nhttp { access_log off; %s server { listen %s:8443 ssl; %s return 200; } }\n",
		s.path("nginx.pid"), &temporary, s.host(), directives))
	return []string{s.program("nginx", "nginx-light"), "-e", "stderr", "-c", config}
}

// get makes a request to web.example on a new connection, and returns the status and the server's
// certificate.
func (s *site) get(roots *x509.CertPool, client ...tls.Certificate) (int, *x509.Certificate, error) {
	web := &http.Client{Timeout: time.Minute, Transport: &http.Transport{
		DisableKeepAlives: true, TLSClientConfig: &tls.Config{RootCAs: roots, ServerName: "web.example", Certificates: client},
	}}
	response, err := web.Get("https://" + s.host() + ":8443")
	if err != nil {
		return 0, nil, err
	}
	return response.StatusCode, response.TLS.PeerCertificates[0], response.Body.Close()
}

// sshd starts a server on port 2222 whose host key is the file host. It accepts the given
// principals for the user of this test.
func (s *site) sshd(config string, principals ...string) {
	program := s.program("sshd", "openssh-server")
	if os.Getuid() == 0 { // it separates privileges in this directory
		s.must(os.MkdirAll("/run/sshd", 0o755))
	}
	config += fmt.Sprintf(`
ListenAddress %s:2222
HostKey %s
AuthorizedPrincipalsFile %s
AuthorizedKeysFile none
AuthenticationMethods publickey
PidFile none
StrictModes no
PermitUserRC no
UsePAM no
`, s.host(), s.path("host"), s.save("principals", strings.Join(principals, "\n")+"\n"))
	s.serve("2222", exec.Command(program, "-D", "-e", "-f", s.save("sshd_config", config)))
}

// newHostKey writes the files host and host.pub.
func (s *site) newHostKey() {
	key := sshkey.New()
	s.must(os.WriteFile(s.path("host"), []byte(key.PEM()), 0o600))
	s.save("host.pub", key.Public())
}

// sshConfig returns the file for ssh -F by which the name web.example reaches the server, and
// nothing of the user's own files is read. Known is the content of known_hosts.
func (s *site) sshConfig(known string) string {
	return s.save("ssh_config", fmt.Sprintf(`HostName %s
Port 2222
HostKeyAlias web.example
UserKnownHostsFile %s
GlobalKnownHostsFile /dev/null
StrictHostKeyChecking yes
UpdateHostKeys no
BatchMode yes
IdentityFile none
IdentitiesOnly yes
IdentityAgent none
`, s.host(), s.save("known_hosts", known)))
}
