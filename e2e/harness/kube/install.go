//go:build linux

package kube

import (
	"fmt"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/upgrade"
	"github.com/conclave-secrets/conclave/tools/image"
)

// Service is the address of the gRPC API of the release that Install makes.
const Service = "conclave.conclave.svc.cluster.local"

// AcceptSteps is the value that an upgrade from the newest release needs.
const AcceptSteps = "acceptUpgradeSteps=" + upgrade.Release

// Upgrade installs or upgrades the release "conclave" in the namespace "conclave", with Image.
// Values that an earlier call has set are kept.
func (n *Node) Upgrade(t testing.TB, helmArgs ...string) {
	t.Helper()
	n.Run(t, "helm", append([]string{
		"upgrade", "--install", "--reuse-values", "conclave", Chart(), "--namespace", "conclave",
		"--set", "image.tag=test,resources.requests.cpu=10m",
	}, helmArgs...)...)
}

// Install installs the chart under the restricted profile, initializes the cluster and waits for
// all nodes. The key shares are in the directory "shares", and conclave runs as the first operator.
func (n *Node) Install(t testing.TB, helmArgs ...string) {
	t.Helper()
	n.Namespace(t, "conclave")
	n.Upgrade(t, helmArgs...)
	n.initialize(t)
}

// InstallRelease is Install with the chart and the image of an earlier commit.
func (n *Node) InstallRelease(t testing.TB, commit string, helmArgs ...string) {
	t.Helper()
	source := harness.Source(t, commit)
	product, err := image.Conclave(source, harness.Binary(t, harness.Build{Commit: commit}), runtime.GOARCH, commit)
	check(t, err)
	n.Run(t, "ctr", "-n", "k8s.io", "images", "import", n.save(t, "localhost/conclave:"+commit, product))
	n.Namespace(t, "conclave")
	n.Run(t, "helm", append([]string{
		"install", "conclave", filepath.Join(source, "deploy", "helm", "conclave"), "--namespace", "conclave",
		"--set-string", "resources.requests.cpu=10m,image.tag=" + commit,
	}, helmArgs...)...)
	n.initialize(t)
}

func (n *Node) initialize(t testing.TB) {
	t.Helper()
	n.AwaitRunning(t, "conclave", "conclave-0")
	n.Run(t, "conclave", "operator", "init", "--unseal", "--out", "shares", "--exec", "kubectl exec -i -n conclave conclave-0 --")
	n.AwaitNodes(t)
	n.Wait(t, func() error {
		_, err := n.Try("", "conclave", "login", "--addr", Service)
		return err
	})
}

// AwaitRunning waits until a pod's containers have started.
func (n *Node) AwaitRunning(t testing.TB, namespace, pod string) {
	t.Helper()
	n.Wait(t, func() error {
		_, err := n.Try("", "kubectl", "wait", "-n", namespace, "--timeout=1m", "--for=jsonpath={.status.phase}=Running", "pod/"+pod)
		return err
	})
}

// AwaitNodes waits until the release has as many pods as it should, all current and ready.
func (n *Node) AwaitNodes(t testing.TB) {
	t.Helper()
	n.Wait(t, func() error {
		out, err := n.Try("", "kubectl", "get", "-n", "conclave", "statefulset/conclave", "-o",
			"jsonpath={.metadata.generation} {.spec.replicas} {.spec.replicas} {.spec.replicas}/"+
				"{.status.observedGeneration} {.status.replicas} {.status.updatedReplicas} {.status.readyReplicas}")
		if want, got, _ := strings.Cut(out, "/"); err == nil && got != want {
			return fmt.Errorf("the generation and the numbers of all, current and ready pods are %s, not %s", got, want)
		}
		return err
	})
}
