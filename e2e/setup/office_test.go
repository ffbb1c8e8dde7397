//go:build accept && linux

package setup

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/hosts"
)

const debianPackages = "sudo expect oathtool age nftables openssh-client swtpm libtss2-esys-3.0.2-0 libtss2-rc0 libtss2-tcti-swtpm0 " +
	"gettext-base openssl postgresql"

// office is a network of Debian hosts with the package and the users ada and sam.
type office struct {
	network *hosts.Network
	image   string
	// laptop has the SSH keys of three key holders, as holderN in the home of root.
	laptop *hosts.Host
	all    []*hosts.Host
}

func newOffice(t *testing.T) *office {
	debian := hosts.Image(t, strings.Fields(debianPackages), "apt-get install --yes --no-install-recommends $PACKAGES; pg_dropcluster --stop 15 main")
	o := &office{network: hosts.NewNetwork(t)}
	o.image = o.network.Layer(debian, func(h *hosts.Host) {
		h.Upload(harness.Package(t), "/run/conclave.deb")
		h.Run(`dpkg --install /run/conclave.deb
			for user in ada sam; do useradd -m -s /bin/bash $user; su - $user -c "mkdir shop"; done
			useradd -m -s /bin/bash kim
			echo 'ada ALL=NOPASSWD: ALL' >/etc/sudoers.d/ada`)
	})
	o.laptop = o.add("laptop")
	o.laptop.Run("for i in 1 2 3; do ssh-keygen -q -t ed25519 -N '' -f holder$i; done")
	return o
}

// add boots a host. As after Debian's installer, it resolves its own name to a loopback address.
func (o *office) add(name string) *hosts.Host {
	h := o.network.Add(name, o.image)
	h.Write("/etc/hosts", "127.0.0.1 localhost\n127.0.1.1 "+name+"\n")
	for _, other := range o.all {
		other.Run(fmt.Sprintf("echo %s %s >>/etc/hosts", h.Address, h.Name))
		h.Run(fmt.Sprintf("echo %s %s >>/etc/hosts", other.Address, other.Name))
	}
	o.all = append(o.all, h)
	return h
}

// addServer boots a host on which the laptop reaches only the gRPC port.
func (o *office) addServer(name string) *hosts.Host {
	h := o.add(name)
	h.Run(`nft 'add table inet f; add chain inet f in { type filter hook input priority 0; }
		add rule inet f in ip saddr ` + o.laptop.Address + ` tcp dport != 8210 drop'`)
	return h
}

// attachTPM gives a host an emulated TPM. That runs on a host of its own, so that its state is not
// on the disk. The result powers the TPM on again, with the state of that name.
func (o *office) attachTPM(h *hosts.Host) (powerOn func(state string)) {
	chip := o.network.Add("tpm-"+h.Name, o.image)
	powerOn = func(state string) {
		chip.Run(fmt.Sprintf(`systemctl stop tpm || true; mkdir -p /%[1]s
			systemd-run --collect --unit tpm --service-type forking swtpm socket --daemon --tpm2 --tpmstate dir=/%[1]s --flags not-need-init,startup-clear \
				--server type=tcp,port=2321,bindaddr=%[2]s`, state, chip.Address))
	}
	powerOn("own")
	chip.Upload("testdata/tpm.pl", "/opt/tpm.pl")
	chip.Run("systemd-run --service-type forking perl /opt/tpm.pl " + chip.Address)
	h.Run("device=SYSTEMD_TPM2_DEVICE=swtpm:host=" + chip.Address + `
		echo ManagerEnvironment=$device >>/etc/systemd/system.conf; systemctl daemon-reexec
		echo $device >/etc/tpm.env; echo Defaults env_file=/etc/tpm.env >/etc/sudoers.d/tpm`)
	return powerOn
}

func (o *office) holderKey(n int) string { return o.laptop.Run(fmt.Sprintf("cat holder%d.pub", n)) }

func (o *office) decryptShare(holder int, encrypted string) string {
	return o.laptop.Run(fmt.Sprintf("age --decrypt -i holder%d <<<'%s'", holder, encrypted))
}

// asUser returns a script that runs a command in a user's project directory.
func asUser(user, command string) string {
	return fmt.Sprintf("su - %s -c 'cd shop; %s'", user, command)
}

// authenticatorApp is an answer for typeAt: the passcode for the TOTP key above the prompt.
const authenticatorApp = `[exec oathtool --totp -b [lindex [regexp -inline {secret=(\w+)} $expect_out(buffer)] 1]]`

// typeAt runs a user's command at a terminal, and returns the screen. The dialog has pairs of a
// prompt and its answer. Any other question fails the test.
func typeAt(h *hosts.Host, user, command string, dialog ...string) string {
	script := fmt.Sprintf("set timeout 180; match_max -d 100000; spawn -noecho su --pty - %s -c {cd shop; %s}\n", user, command)
	for pair := range slices.Chunk(dialog, 2) {
		script += fmt.Sprintf("expect -ex {%s} {send -- \"%s\\r\"} -re {Try again.*\\n} {exit 99} default {exit 99}\n", pair[0], pair[1])
	}
	h.Write("/run/dialog", script+"expect timeout {exit 99} eof; exit [lindex [wait] 3]")
	return strings.ReplaceAll(h.Run("expect /run/dialog"), "\r", "")
}
