//go:build accept && linux

package servers

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/hosts"
)

func TestPlaybookAndTurns(t *testing.T) {
	s := newSite(t, 3)
	// The admin's own server stores the key. It is also the controller, and has no service.
	admin, key := s.host("admin", s.deb), newAPIKey()
	admin.Write("/srv/shop/.env", "STRIPE_KEY="+key+"\n")
	s.adopt(admin, "/srv/shop --cache --yes")
	s.login(admin)
	publicKey := admin.Run("mkdir -p .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub")

	var servers []*hosts.Host
	var addresses []string
	for i, plaintext := range []string{key, key, "", "", ""} { // three servers are new
		h := s.host(fmt.Sprint("web", i+1), s.deb)
		installShop(h, plaintext)
		h.Write(".ssh/authorized_keys", publicKey)
		// Like a real service, this one needs time to start. Each start records its key.
		h.Write("/etc/systemd/system/shop.service.d/slow.conf", "[Service]\nExecStartPre=+sh -c 'printenv STRIPE_KEY >>/run/keys; sleep 1'")
		h.Run("systemctl daemon-reload; systemctl start ssh")
		servers, addresses = append(servers, h), append(addresses, h.Address)
	}
	all := func(script string, want ...string) (out string) {
		t.Helper()
		for _, h := range servers {
			out += h.Run(script, want...) + "\n"
		}
		return out
	}
	admin.Write("/opt/inventory", "[shop]\n"+strings.Join(addresses, "\n"))
	admin.Run("ssh-keyscan -t ed25519 " + strings.Join(addresses, " ") + " >.ssh/known_hosts")
	const playbook = `ANSIBLE_PIPELINING=1 ansible-playbook -i /opt/inventory /usr/share/doc/conclave/examples/ansible/adopt.yml \
		-e '{"check": "` + askShop + `", "ansible_user": "root", "ansible_python_interpreter": "/usr/bin/python3"}'`
	t.Log(admin.Run(playbook))
	for _, h := range servers {
		h.Await("test -L /srv/shop/.env; test ! -e .config/conclave; "+askShop, key)
	}
	const state = "systemctl show -P MainPID shop " + agent + "; stat -Lc '%n %i %y' /srv/shop/.env /var/lib/conclave-adopt/*.json"
	before := all(state)
	if out := admin.Run(playbook); strings.Count(out, " changed=0 ") != len(servers) {
		t.Errorf("the second run reports changes:\n%s", out)
	}
	requireSame(t, "the processes and files", before, all(state))

	stop := poll(admin, "curl -s -m 20 -w '%{stderr}%{http_code} ' 'http://{"+strings.Join(addresses, ",")+"}:8080' 2>&1 >/dev/null; echo")
	t.Log("A bad value reaches one server.")
	bad := newAPIKey() + "Bad"
	admin.Write("/run/value", bad)
	t.Log(admin.Run("! " + s.adoption(admin, "replace stripe-key @/run/value")))
	for _, h := range servers {
		h.Await(askShop, key)
	}

	t.Log("A good value reaches all.")
	key = newAPIKey()
	s.replace(admin, "stripe-key", key)
	all(askShop, key)
	if n := strings.Count(all("cat /run/keys"), bad); n != 1 {
		t.Errorf("services started %d times with the bad value, want 1", n)
	}

	t.Log("The leader dies during a replacement.")
	leader := s.operator("status -o json | jq -r .leader")
	key = newAPIKey()
	admin.Write("/run/value", key)
	admin.Run(s.adoption(admin, "replace stripe-key @/run/value") + " &>/run/replace.log &")
	admin.Await("curl -s 'http://{"+strings.Join(addresses, ",")+"}:8080' || true", key)
	s.nodes[slices.IndexFunc(s.nodes, func(n *hosts.Host) bool { return n.Name == leader })].Crash()
	if strings.Count(all("cat /run/keys"), key) == len(servers) {
		t.Error("all servers had restarted before the leader died")
	}
	for _, h := range servers {
		h.Await(askShop, key)
	}
	fewest, rounds := len(servers), slices.Compact(stop())
	for _, round := range rounds {
		fewest = min(fewest, strings.Count(round, "200"))
	}
	// With the admin's, there are six servers, and a fifth of them is rounded up to two.
	if down := len(servers) - fewest; down != 1 && down != 2 {
		t.Errorf("at the worst moment, %d of %d servers answered, want all but one or two: %q", fewest, len(servers), rounds)
	}
}
