//go:build accept && linux

package setup

import (
	"regexp"
	"testing"
)

func TestSetupMistakesOnDebian(t *testing.T) {
	o := newOffice(t)
	n1, n2 := o.addServer("n1"), o.addServer("n2")
	const (
		config    = "/etc/conclave/conclave.hcl"
		first     = "conclave operator setup --operator ada --team web --out shares --seal disk-key --backup "
		untouched = "! systemctl is-active conclave && test ! -e /etc/conclave/disk-key && ! grep 'Written by' " + config
	)
	n1.Run(`systemd-run --unit other --socket-property ListenStream=8210 sleep infinity`)
	n1.Run("! "+first+"/srv/backup", "8210", "nothing was changed")
	n1.Run("systemctl stop other.socket")
	n1.Run("! "+first+"/home/ada", "home directories")
	n1.Run("! "+first+"/srv", "cannot write to /srv")
	n1.Run("! "+first+"/srv/backup --seal tpm", "requires a TPM")
	n1.Run(first+"/srv/backup --dry-run", "start the node")
	n1.Run("cp " + config + " packaged; echo 'zone = \"a\"' >>" + config)
	n1.Run("! "+first+"/srv/backup", `name = "disk-key"`)
	n1.Run(untouched + " && cp packaged " + config)

	n1.Run("echo unused >key; ! "+first+"https://n2:9000/backup --key-id a --secret-key-file key", "cannot be reached")
	invitation := regexp.MustCompile(`cv-invite\.\S+`).FindString(n1.Run(first+"/srv/backup/conclave", "Restarting the node"))
	n1.Run("ls /srv/backup/conclave; cat "+config, ".archive", `"400d"`)
	password := o.laptop.Run("mcookie")
	typeAt(o.laptop, "ada", "conclave login", "Invitation", invitation, "New password", password, "Repeat", password, "Passcode", authenticatorApp)

	join := "conclave operator setup --join --backup /srv/backup/conclave <<<" + o.laptop.Run(asUser("ada", "conclave operator join-token n2 --context ops 2>/dev/null"))
	n1.Run("nft add rule inet f in ip saddr " + n2.Address + " tcp dport 8210 drop")
	n2.Run("! "+join, "open n1:8210")
	n2.Run(untouched)
	n1.Run("nft flush ruleset")
	n2.Run("nft add rule inet f in tcp dport 8211 drop")
	n2.Run("! "+join+" --timeout 10s", "no contact with a leader", "ports 8211 (TCP) and 8212")
	o.laptop.Run(asUser("ada", "conclave team create shop --context ops")) // the blocked node has no vote
	n2.Run("nft flush ruleset; "+join+" --timeout 2m", "n2 joined", "two nodes cannot")
	n2.Run("conclave operator setup --recover ben <<<'"+n1.Run("cat shares/share-[12]")+"'", "ben  cv-invite.")
}
