package ldaptest

import (
	"bytes"
	"crypto/x509"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/testsupport/testca"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const isolated = "CONCLAVE_TEST_ISOLATED"

// WithSamba runs a top-level test against a Samba domain controller, in soak runs only. Samba has
// fixed ports and paths, so the test runs again as the first process of new network, mount and PID
// namespaces. Samba is killed when that process exits.
func WithSamba(t *testing.T, test func(*Directory)) {
	t.Helper()
	testsize.FullOnly(t, "it provisions a Samba domain")
	if _, err := exec.LookPath("samba-tool"); err != nil || os.Getuid() != 0 {
		t.Skip("needs root and Samba (Debian packages samba, samba-ad-provision, samba-dsdb-modules, samba-vfs-modules and winbind)")
	}
	if os.Getenv(isolated) != "" && os.Getpid() == 1 {
		test(startSamba(t, os.Getenv(isolated)))
		return
	}
	again := exec.CommandContext(t.Context(), "unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc",
		os.Args[0], "-test.v", "-test.timeout=10m", "-test.run=^"+t.Name()+"$")
	again.Env = append(os.Environ(), isolated+"="+t.TempDir())
	if out, err := again.CombinedOutput(); err != nil || !bytes.Contains(out, []byte("--- PASS: "+t.Name()+" ")) {
		t.Fatalf("%v\n%s", err, out)
	}
}

const provision = `ip link set lo up
for p in /run /var/lib/samba /var/cache/samba /var/log; do mount -t tmpfs tmpfs $p; done
mkdir /var/log/samba
touch empty.conf
samba-tool domain provision -s empty.conf --targetdir "$PWD" --realm EXAMPLE.TEST --domain EXAMPLE \
  --host-name dc1 --host-ip 127.0.0.1 --server-role dc --dns-backend NONE --adminpass "$ADMIN" \
  --option interfaces=lo --option 'bind interfaces only=yes' --option 'server services=ldap' \
  --option "tls keyfile=$PWD/key.pem" --option "tls certfile=$PWD/cert.pem" --option "tls cafile=$PWD/ca.pem"
samba-tool domain passwordsettings set -s etc/smb.conf --min-pwd-age 0
samba -i -M single -s "$PWD/etc/smb.conf" </dev/null >samba.log 2>&1 &`

// delegate gives the service account full control of both organizational units.
const delegate = `sid=$(samba-tool user show conclave -s etc/smb.conf --attributes objectSid | sed -n 's/^objectSid: //p')
for dn in ` + People + " " + Groups + `; do
  samba-tool dsacl set -s etc/smb.conf --objectdn $dn --sddl "(A;CI;RPWPCRCCDCLCLORCSDDTSW;;;$sid)"
done`

func startSamba(t *testing.T, dir string) *Directory {
	ca := testca.New(t, "directory tests")
	pair := ca.Issue(x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	d := &Directory{
		t: t, AD: true, URL: "ldaps://127.0.0.1", PlainURL: "ldap://127.0.0.1", CA: ca.PEM(),
		BindDN: "cn=conclave,cn=Users," + Base, BindPassword: Password(), adminDN: "Administrator@example.test", adminPassword: Password(),
	}
	for name, text := range map[string]string{"ca.pem": d.CA, "cert.pem": pair.PEM(), "key.pem": pair.KeyPEM()} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	run := func(script string) {
		sh := exec.Command("sh", "-ec", script)
		sh.Dir, sh.Env = dir, append(os.Environ(), "ADMIN="+d.adminPassword)
		if out, err := sh.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
	}
	run(provision)
	testwait.Within(t, 2*time.Minute, func() error { return d.as(d.adminDN, d.adminPassword, nil) })
	d.populate()
	run(delegate)
	return d
}
