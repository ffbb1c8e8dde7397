//go:build linux

package kube

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
)

// Chart returns the directory of the Helm chart.
func Chart() string { return filepath.Join(harness.Root(), "deploy", "helm", "conclave") }

// Helm returns the path of helm, or skips the test.
func Helm(t testing.TB) string { return find(t, "helm", "conda-forge package kubernetes-helm") }

func find(t testing.TB, program, origin string) string {
	t.Helper()
	path, err := exec.LookPath(program)
	if err != nil {
		t.Skipf("needs %s (%s)", program, origin)
	}
	return path
}

// programs skips the test unless a node can run, and returns the node's PATH.
func programs(t testing.TB) string {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	for program, name := range map[string]string{
		"containerd": "containerd", "runc": "runc", "/usr/lib/cni/bridge": "containernetworking-plugins",
		"busybox": "busybox-static", "nft": "nftables", "ip": "iproute2", "openssl": "openssl",
	} {
		find(t, program, "Debian package "+name)
	}
	Helm(t)
	for program, name := range map[string]string{"kubelet": "kubernetes-server", "kubectl": "kubernetes-client", "etcd": "etcd", "coredns": "coredns"} {
		path := find(t, program, "conda-forge package "+name)
		if slices.ContainsFunc([]string{"/opt/", "/run/", "/var/lib/", "/var/log/"}, func(dir string) bool { return strings.HasPrefix(path, dir) }) {
			t.Fatalf("the node hides the directory of %s; install the program elsewhere", path)
		}
	}
	return os.Getenv("PATH")
}
