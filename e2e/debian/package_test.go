//go:build accept && linux

package debian

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// The package installs and runs as shipped. An upgrade and a downgrade keep the data and the edited
// configuration. A purge removes everything but the backups.
func TestPackageLifecycle(t *testing.T) {
	testsize.FullOnly(t, "it builds two packages")
	t.Parallel()
	needsRootAndTools(t)
	s := boot(t, build(t, "9.0.1", "9.0.2"))
	const (
		unit      = "/lib/systemd/system/conclave.service"
		listening = ": </dev/tcp/localhost/8210"
		unseal    = "cat /tmp/shares/share-[145] | conclave operator unseal"
		status    = "conclave status -o json"
		read      = "conclave kv get secret/upgrade --field value"
	)

	s.run("dpkg -i /mnt/conclave_9.0.1_*.deb")
	s.run("systemd-analyze verify " + unit)
	s.run("systemd-analyze security --offline=true --threshold=20 " + unit)
	s.run("test -s /usr/share/bash-completion/completions/conclave")
	s.run("conclave server --check-config")
	s.run("systemctl restart conclave")
	s.await("test -S /var/lib/conclave/setup.sock")
	s.run("conclave operator init --out /tmp/shares")
	s.run("cat /tmp/shares/share-[234] | conclave operator unseal")
	s.run("printf kept | conclave kv put secret/upgrade value=-")

	// No peer could unseal the only node, so the upgrade leaves the restart to the operator.
	s.run(`echo 'datacenter = "dc9"' >>/etc/conclave/conclave.hcl`)
	s.run("dpkg -i /mnt/conclave_9.0.2_*.deb", "have the key shares ready", `restart-grant --data-dir "/var/lib/conclave" && systemctl restart conclave`)
	s.run("cat /etc/conclave/conclave.hcl", "dc9")
	s.run(status, `"9.0.1"`)
	s.run("systemctl restart conclave")
	s.await(listening)
	s.run(unseal)
	s.run(read, "kept")
	s.run(status, `"9.0.2"`)

	// A sealed node loses nothing by a restart, so the downgrade restarts it.
	s.run("conclave operator seal --yes")
	s.run("dpkg -i /mnt/conclave_9.0.1_*.deb")
	s.await(status+" || test $? = 2", `"9.0.1"`) // 2 while it is sealed
	s.run(unseal)
	s.run(read, "kept")

	// Data of a later format is rejected.
	s.run("systemctl stop conclave")
	s.run(`sed -i 's/"format": [0-9]*/"format": 99/; s/"version": "[^"]*"/"version": "9.9.0"/' /var/lib/conclave/node.json`)
	s.run("systemctl restart conclave")
	s.await("cat /tmp/server.log", "install version 9.9.0")

	s.run("setpriv --reuid conclave --regid conclave --clear-groups touch /var/backups/conclave/archive")
	s.run("dpkg -r conclave")
	s.run("test -d /var/lib/conclave/raft")
	s.run("dpkg -P conclave")
	for _, path := range []string{"/var/lib/conclave", "/etc/conclave", "/usr/bin/conclave", unit} {
		s.run("test ! -e " + path)
	}
	s.run("getent passwd conclave || echo code $?", "code 2")
	s.run("stat -c %U:%G /var/backups/conclave/archive", "root:root")
}

// The scripts of the packages get other arguments from rpm than from dpkg.
func TestRPM(t *testing.T) {
	testsize.FullOnly(t, "it needs rpm, which CI does not install")
	needsRootAndTools(t)
	if _, err := exec.LookPath("rpm"); err != nil {
		t.Skip("needs rpm (Debian package rpm)")
	}
	dir := t.TempDir()
	c := exec.CommandContext(t.Context(), "bash", "-ec",
		`source deploy/package/common.sh; arch=$(go env GOARCH); compile linux "$arch" conclave; package "$arch" rpm "$0"`, dir)
	c.Dir = harness.Root()
	if out, err := c.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	s := boot(t, dir)
	const rpm = `rpm --force-debian --define "_install_script_path $PATH" ` // which has the stand-in for systemctl
	s.run(rpm + "--install --nodeps /mnt/conclave-*.rpm")
	s.run("stat -c %U:%a /var/lib/conclave", "conclave:700")
	s.run("systemctl restart conclave")
	s.await("test -S /var/lib/conclave/setup.sock")
	s.run("conclave operator init --out /tmp/shares")
	s.run(rpm + "--erase conclave")
	s.await("! { : </dev/tcp/localhost/8210; }")
	s.run("test ! -e /usr/bin/conclave && test -d /var/lib/conclave/raft")
}

// build returns a directory with packages of some versions.
func build(t *testing.T, versions ...string) string {
	t.Helper()
	dir := t.TempDir()
	for _, version := range versions {
		c := exec.CommandContext(t.Context(), filepath.Join(harness.Root(), "deploy", "package", "build"), dir)
		c.Env = append(os.Environ(), "VERSION="+version)
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("building version %s: %v\n%s", version, err, out)
		}
	}
	return dir
}
