//go:build accept && linux

package setup

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/url"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/hosts"
	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
)

func TestSetupVerifiesTheConsole(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]string{"trusted": "Verified the console", "untrusted": "is not verified"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m, authority := newMachine(t), testca.New(t, "Company CA")
			origin := m.node.HTTP()
			host, _ := url.Parse(origin)
			own := authority.Issue(x509.Certificate{IPAddresses: []net.IP{net.ParseIP(host.Hostname())}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
			file := m.write(own.PEM() + own.KeyPEM())
			if name == "trusted" {
				m.CommandEnv = append(m.CommandEnv, "SSL_CERT_FILE="+m.write(authority.PEM()))
			}
			m.fails("without a path", "", m.scripted("--console-url", origin+"/vault")...)
			m.fails("localhost", "", m.scripted("--console-url", "https://localhost", "--console-cert", file)...)
			m.fails("ui_url = ", "", m.scripted("--console-url", origin, "--console-cert", file)...)

			settings := fmt.Sprintf("ui_url = %q\nlisten {\ntls_cert_file = %q\ntls_names = [%q]", origin, file, host.Hostname())
			m.must(os.WriteFile(m.node.ConfigFile(), []byte(strings.Replace(m.read(m.node.ConfigFile()), "listen {", settings, 1)), 0o600))
			m.reboot()
			out, err := m.command(m.scripted("--console-url", origin, "--console-cert", file)...).CombinedOutput()
			m.must(err)
			m.contains(string(out), want)
			m.accept("ada", string(out))

			// The operator's login invites, and the CLI accepts the link.
			link := m.Run("", "write", "sys/enrollment/invite-new", "name=sam", "--field", "link")
			m.contains(link, origin+"/ui/accept#cv-invite.")
			harness.AcceptInvitation(t, m.command("login", "--context", "sam"), strings.TrimSpace(link), harness.NewPassword())
			m.contains(m.Run("", "whoami", "--context", "sam"), "sam")

			out, err = m.command(m.args("--console-url", "https://localhost")...).CombinedOutput()
			m.must(err)
			m.contains(string(out), "put these settings in it")
			if name == "trusted" { // the prompt accepts the address of any page
				password := harness.NewPassword()
				m.Run(password, "write", "auth/userpass/users/kim", "password=-", "--context", "ops")
				login := m.atShell("login", "--context", "kim")
				login.reply("Invitation or token", origin+"/ui/services", "Login method", "", "Username", "kim", "Password", password, "Passcode", "")
				m.contains(login.finish(), "Logged in")
			}
		})
	}
}

func TestSetupInstallsTheConsoleOnDebian(t *testing.T) {
	o, authority := newOffice(t), testca.New(t, "Company CA")
	const live = "/etc/letsencrypt/live/n1"
	issue := func(h *hosts.Host) *testca.Pair {
		own := authority.Issue(x509.Certificate{DNSNames: []string{"n1"}, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth}})
		h.Run(fmt.Sprintf("umask 077; mkdir -p %[1]s; echo '%s' >%[1]s/fullchain.pem; echo '%[3]s' >%[1]s/privkey.pem", live, own.PEM(), own.KeyPEM()))
		h.Run("mkdir -p /etc/ssl/certs; echo '" + authority.PEM() + "' >/etc/ssl/certs/company.pem")
		return own
	}
	n1, n2 := o.addServer("n1"), o.addServer("n2")
	issue(n1)
	screen := typeAt(n1, "ada", "sudo conclave operator setup --operator ada --team web --seal disk-key --shares 1 --out /media/usb --backup /var/backups/conclave",
		"Address for clients [n1]", "", "Slack webhook", "", "Console URL", "https://n1:8200", "Certificate file", live)
	if !strings.Contains(screen, "Verified the console at https://n1:8200/ui/") {
		t.Fatalf("the console is not verified:\n%s", screen)
	}
	renewed := issue(n1)
	n1.Run("RENEWED_LINEAGE=/etc/letsencrypt/live/other /etc/letsencrypt/renewal-hooks/deploy/conclave && ! cmp -s /etc/conclave/tls.crt " + live + "/fullchain.pem")
	n1.Run("RENEWED_LINEAGE="+live+" /etc/letsencrypt/renewal-hooks/deploy/conclave && sudo -u conclave cat /etc/conclave/tls.key", strings.Split(renewed.KeyPEM(), "\n")[1])

	password := harness.NewPassword()
	typeAt(o.laptop, "ada", "conclave login", "Invitation", regexp.MustCompile(`cv-invite\.\S+`).FindString(screen), "New password", password, "Repeat", password, "Passcode", authenticatorApp)
	token := o.laptop.Run(asUser("ada", "conclave operator join-token n2 --context ops 2>/dev/null"))
	issue(n2)
	n2.Run(asUser("ada", "sudo conclave operator setup --join --console-cert "+live+" <<<"+token), "Verified the console")
	n2.Run("cat /etc/conclave/conclave.hcl", `ui_url = "https://n1:8200"`, "tls_cert_file")
}

func TestRepeatedSetupAddsTheConsoleOnDebian(t *testing.T) {
	n1 := newOffice(t).addServer("n1")
	screen := typeAt(n1, "ada", "sudo CI=true conclave operator setup --operator ada --team web --seal disk-key --shares 1 --out /media/usb --backup /var/backups/conclave",
		"Address for clients [n1]", "", "Slack webhook", "")
	if !strings.Contains(screen, "Skipped the question for the console's address") {
		t.Fatalf("setup does not say what it has skipped:\n%s", screen)
	}
	n1.Run(asUser("ada", "sudo conclave operator setup --console-url https://n1:8200"), "not served or verified yet")
	n1.Run("systemctl restart conclave && systemctl is-active conclave && cat /etc/conclave/conclave.hcl", `ui_url = "https://n1:8200"`, "audit {")
	n1.Run(asUser("ada", "sudo conclave operator setup --console-url https://n1:8200"), "already set up")
}
