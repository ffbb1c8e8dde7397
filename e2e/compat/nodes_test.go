//go:build accept && linux

package compat

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

var released, today = harness.Build{Commit: harness.NewestRelease}, harness.Build{}

func version(b harness.Build) string {
	if b == today {
		return "of today"
	}
	return "of the release"
}

// mixed is a cluster whose nodes change their version.
type mixed struct {
	t       *testing.T
	cluster *harness.Cluster
}

// restart replaces the binary of a node as docs/operate/upgrade.md says.
func (m mixed) restart(n *harness.Node, to harness.Build) {
	m.t.Helper()
	n.Use(to) // before it stops, as this may wait for the builds of other tests
	grant := exec.CommandContext(m.t.Context(), harness.Binary(m.t, to), "operator", "restart-grant", "--data-dir", n.Dir, "--wait", "2m")
	if to == today {
		grant.Args = append(grant.Args, "--accept-upgrade-steps")
	}
	if out, err := grant.CombinedOutput(); err != nil {
		m.t.Fatalf("restart-grant for %s: %v\n%s", n.ID, err, out)
	}
	n.Stop()
	n.Start()
	n.AwaitReady()
}

// lead waits until the leader accepts a successor. A restarted node serves requests before the
// leader knows that it is unsealed.
func (m mixed) lead(n *harness.Node) {
	m.t.Helper()
	testwait.Eventually(m.t, func() error {
		_, err := m.cluster.Try("", "operator", "transfer", n.ID)
		if err != nil && !strings.Contains(err.Error(), "cannot become leader") {
			m.t.Fatal(err)
		}
		return err
	})
	m.cluster.AwaitReady()
}

func (m mixed) status(n *harness.Node) *conclavev1.StatusResponse {
	m.t.Helper()
	k := m.cluster.PinnedClient(n)
	defer k.Close()
	s, err := k.Sys().Status(m.t.Context(), new(conclavev1.StatusRequest))
	if err != nil {
		m.t.Fatal(err)
	}
	return s
}

// passCheckpoint writes until the nodes compare their states. A node whose state differs then
// stops serving, and raises an alarm.
func (m mixed) passCheckpoint() {
	m.t.Helper()
	const entriesPerCheckpoint = 1024
	leader := m.cluster.Leader()
	k := m.cluster.Client(leader)
	checkpoints := func() uint64 { return (m.status(leader).Revision.Index - 1) / entriesPerCheckpoint }
	for before := checkpoints(); checkpoints() == before; {
		for i := range 100 {
			policy := map[string]string{"policy": fmt.Sprintf(`path "filler/%d" { capabilities = ["read"] }`, i)}
			if _, err := k.Call(m.t.Context(), "write", "sys/policies/acl/filler", policy); err != nil {
				m.t.Fatal(err)
			}
		}
	}
}

// awaitNoAlarms outlasts the alarms of a restart.
func (m mixed) awaitNoAlarms() {
	m.t.Helper()
	for _, n := range m.cluster.Nodes {
		testwait.Eventually(m.t, func() error {
			if alarms := m.status(n).Alarms; len(alarms) > 0 {
				return fmt.Errorf("%s has alarms: %v", n.ID, alarms)
			}
			return nil
		})
	}
}
