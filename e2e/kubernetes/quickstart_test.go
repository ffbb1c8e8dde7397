//go:build accept && linux

package kubernetes

import (
	"fmt"
	"strings"
	"testing"
)

const backupPage = "operate/kubernetes-backup.md"

func TestQuickStart(t *testing.T) {
	n := start(t)
	follow(t, n, "get-started/kubernetes.md", "")
	follow(t, n, backupPage, "Schedule snapshots")
	(&release{Node: n}).reject(t, "seal.keySecret=typo", "keep seal.keySecret=conclave-seal")

	// A snapshot of the interval, not the extra one of a new schedule, must have the secret.
	scheduled := func() int { return strings.Count(n.Run(t, "conclave", "operator", "snapshot", "list"), "scheduled") }
	before := scheduled()
	n.Run(t, "conclave", "operator", "snapshot", "schedule", "set", "--every", "10s", "--keep", "1000", "--dir", "/var/backups/conclave", "--yes")
	n.Wait(t, func() error {
		if scheduled() <= before {
			return fmt.Errorf("there are still %d scheduled snapshots", before)
		}
		return nil
	})

	// The seal opens a cluster whose pods all stop together.
	scale := func(replicas string) {
		n.Kubectl(t, "scale", "-n", "conclave", "statefulset/conclave", "--replicas", replicas)
	}
	stop := func() {
		scale("0")
		n.Kubectl(t, "delete", "pods", "-n", "conclave", "-l", "app.kubernetes.io/component=server", "--now")
	}
	stop()
	scale("3")
	n.AwaitNodes(t)

	stop()
	n.Kubectl(t, "delete", "-n", "conclave", "secret/conclave-seal", "pvc/data-conclave-0", "pvc/data-conclave-1", "pvc/data-conclave-2")
	follow(t, n, backupPage, "Copy the newest snapshot")
	follow(t, n, backupPage, "Restore a lost cluster")
}
