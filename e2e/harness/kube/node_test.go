//go:build accept && linux

package kube_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness/kube"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// host describes what a kubelet, a container runtime or a network plugin would change.
func host(t *testing.T) string {
	t.Helper()
	out, _ := exec.Command("bash", "-c", `cd /proc/sys
		cat kernel/{panic,panic_on_oops,hostname,keys/root_maxkeys} vm/{overcommit_memory,panic_on_oom} net/ipv4/ip_forward /etc/resolv.conf
		ls -d /var/lib/{kubelet,cni} /var/log/{pods,containers} /run/containerd /opt/containerd /etc/cni/* /sys/class/net/cni0
		nft list tables; grep -c -e conclave-kube -e kubelet /proc/self/mounts`).CombinedOutput()
	return string(out)
}

func TestNodeIsIsolated(t *testing.T) {
	testsize.FullOnly(t, "it needs a Kubernetes node")
	before := host(t)
	var home string
	t.Run("running", func(t *testing.T) {
		n := kube.Start(t)
		home = n.Home
		if got := n.Kubectl(t, "run", "version", "--image", kube.Image, "--restart=Never", "--", "--version"); !strings.Contains(got, "created") {
			t.Error(got)
		}
		n.Kubectl(t, "wait", "--timeout=5m", "--for=jsonpath={.status.phase}=Succeeded", "pod/version")
		if got := n.Kubectl(t, "logs", "version"); !strings.Contains(got, "conclave") {
			t.Errorf("the product's image printed %q", got)
		}
		// Pods send everything to the node, and the node has no way out.
		for line := range strings.Lines(n.Run(t, "ip", "-4", "route")) {
			if !strings.HasPrefix(line, "10.244.0.0/24 dev cni0") && !strings.HasPrefix(line, "10.96.0.0/24 dev cni0") {
				t.Errorf("the node has the route %s", line)
			}
		}
		conn, err := n.Dial(t.Context(), "tcp", kube.NodeIP+":443")
		if err != nil {
			t.Fatal(err)
		}
		_ = conn.Close()
		if during := host(t); during != before {
			t.Errorf("the host changed from\n%s\nto\n%s", before, during)
		}
	})
	if home == "" {
		t.Skip("the node did not start")
	}
	if _, err := os.Stat(home); err == nil || host(t) != before {
		t.Errorf("the node left something behind: %v\n%s", err, host(t))
	}
}
