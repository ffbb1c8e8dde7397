//go:build accept && linux

// Package placement proves with real processes that labels place the voters and the leader, and
// that an operator sees it.
package placement

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// label moves a node to a datacenter, as an operator does.
func label(n *harness.Node, datacenter string) {
	n.Configure(fmt.Sprintf("datacenter = %q", datacenter))
	n.Stop()
	n.Start()
	n.AwaitReady()
}

// await waits until the output of a command has a line for each pattern.
func await(t *testing.T, c *harness.Cluster, command string, patterns ...string) {
	t.Helper()
	testwait.Within(t, 2*time.Minute, func() error {
		out, err := c.Try("", strings.Fields(command)...)
		for _, p := range patterns {
			if !regexp.MustCompile(`(?m)^` + p).MatchString(out) {
				return fmt.Errorf("no line is %s in:\n%s%v", p, out, err)
			}
		}
		return err
	})
}

func refused(t *testing.T, c *harness.Cluster, command, why string) {
	t.Helper()
	if out, err := c.Try("", strings.Fields(command)...); err == nil || !strings.Contains(out+err.Error(), why) {
		t.Errorf("%s: %s%v; want a refusal with %q", command, out, err, why)
	}
}

func TestSitesAreShown(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{})
	if out := c.Run("", "operator", "members"); strings.Contains(out, "LOCATION") {
		t.Errorf("a cluster without labels has sites:\n%s", out)
	}
	refused(t, c, "operator prefer fra", "no node has a datacenter")
	for i, datacenter := range []string{"fra", "fra", "ams"} {
		label(c.Nodes[i], datacenter)
	}
	await(t, c, "operator members", `fra +2 of 2 +2 +[\d.]+ ms \+ disk +THE CLUSTER STOPS`, `ams +1 of 1 +1 +[\d.]+ ms \+ disk +service continues`)

	refused(t, c, "operator prefer lon", "has a voter: ams, fra")
	refused(t, c, "operator prefer fra --none", "either a datacenter or --none")
	await(t, c, "operator prefer", "No datacenter is preferred")
	c.Run("", "operator", "prefer", "fra")
	await(t, c, "operator prefer", "The datacenter fra is preferred")
	testwait.Eventually(t, func() error {
		var status struct {
			Preferred string `json:"preferred_datacenter"`
			Sites     []struct {
				Write     float64 `json:"write_ms"`
				MayBeLost bool    `json:"may_be_lost"`
			}
		}
		out, err := c.Try("", "operator", "status", "-o", "json")
		if json.Unmarshal([]byte(out), &status) != nil || status.Preferred != "fra" || len(status.Sites) != 2 || !status.Sites[0].MayBeLost || status.Sites[0].Write == 0 {
			return fmt.Errorf("status: %s%v", out, err)
		}
		return nil
	})
	c.Run("", "operator", "prefer", "--none")
	await(t, c, "operator prefer", "No datacenter is preferred")
}

func TestStandbyTakesOverAndLeads(t *testing.T) {
	t.Parallel()
	c := harness.Start(t, harness.Options{Nodes: 5})
	for i, datacenter := range []string{"fra", "ams", "lon", "lon", "lon"} {
		label(c.Nodes[i], datacenter)
	}
	await(t, c, "operator members", `fra +1 of 1 +1 .*continues`, `ams +1 of 1 +1 .*continues`, `lon +3 of 3 +1 .*continues`)
	c.Run("", "operator", "prefer", "lon")
	await(t, c, "operator members", `n\d +serving +leader +lon`)
	c.Run("", "kv", "put", "secret/x", "v=1")

	lost := c.Leader()
	lost.Kill()
	standbys := slices.DeleteFunc([]string{"n3", "n4", "n5"}, func(id string) bool { return id == lost.ID })
	await(t, c, "operator status", lost.ID+` +unreachable +standby`, `(`+strings.Join(standbys, "|")+`) +serving +leader +lon`, `lon +2 of 3 +1 `)
	t.Log(c.Run("", "operator", "status"))
	if got := c.Run("", "kv", "get", "secret/x", "--field", "v"); strings.TrimSpace(got) != "1" {
		t.Error("the secret has changed")
	}
}
