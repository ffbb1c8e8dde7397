package operator

import (
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/version"
)

// The command advised to install the new version even when every node had it.
func TestUpgradeCheckTellsTheStage(t *testing.T) {
	t.Parallel()
	const released, current = "0.7.0-dev", version.Number + "+0123456"
	for want, versions := range map[string][]string{
		"Ready. Upgrade n2, n3, n1 to " + version.Number + ", one at a time and in that order.":                     {released, released, released},
		"Ready. An upgrade is in progress. Upgrade n3, n1 to " + version.Number + ", one at a time":                 {released, current, released},
		"Ready. An upgrade is in progress. Upgrade n2 to 99.0.0.":                                                   {"99.0.0", current, "99.0.0"},
		"Ready. All nodes run version " + version.Number + ". To upgrade, install a newer version":                  {current, current, version.Number},
		"Ready. This is the only node: have 3 key shares ready to unseal it after the upgrade to " + version.Number: {released},
		"Ready. The node runs version " + version.Number + ".":                                                      {current},
	} {
		v := upgradeView{Ready: true, threshold: 3}
		for i, running := range versions {
			v.Nodes = append(v.Nodes, upgradeNode{ID: "n" + cli.FormatNonZero(i+1), State: "serving", Version: running})
		}
		v.Nodes[0].Role = "leader"
		if got := v.text().String(); !strings.Contains(got, want) {
			t.Errorf("%v: want %q in\n%s", versions, want, got)
		}
	}
}
