package operator

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/alarmid"
	"github.com/conclave-secrets/conclave/internal/upgrade"
	"github.com/conclave-secrets/conclave/internal/version"
)

// upgradeView is what an operator should know before an upgrade.
type upgradeView struct {
	Ready    bool          `json:"ready"`
	Nodes    []upgradeNode `json:"nodes"`
	Problems []string      `json:"problems,omitempty"`
	Warnings []string      `json:"warnings,omitempty"`
	// threshold is how many key shares unseal a node that no other one can.
	threshold uint32
}

type upgradeNode struct {
	ID       string `json:"id"`
	State    string `json:"state"`
	Role     string `json:"role"`
	Version  string `json:"version,omitempty"`
	Format   uint32 `json:"format,omitempty"`
	Revision uint64 `json:"revision,omitempty"`
}

func operatorUpgradeCheck() *cobra.Command {
	return &cobra.Command{
		Use: "upgrade-check", Short: "Check whether the cluster is ready for an upgrade", Args: cli.Positional(),
		Long: `Check whether the cluster is ready for an upgrade. All nodes must be serving and
caught up, and no alarm may be raised, such as a full disk. The command shows
the version and storage format of each node, and which nodes do not yet run the
version of this binary. It warns if a follower cluster is older or absent,
because a primary's storage format waits for its follower.

It exits with code 2 if the cluster is not ready.`,
		Example: "  conclave operator upgrade-check\n  conclave operator upgrade-check && apt-get install conclave",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			check := new(conclavev1.UpgradeCheck)
			if cli.Call(c, "read", "sys/upgrade-check", nil, check) != nil {
				var err error
				if check, err = checkEachNode(c, cluster); err != nil {
					return err
				}
			}
			v := upgradeViewOf(check)
			v.Warnings = append(approverWarnings(c.Context(), cluster), followerWarnings(c, cluster)...)
			if err := cli.Show(c, v, v.text()); err != nil || v.Ready {
				return err
			}
			return cli.ErrReported
		}),
	}
}

func upgradeViewOf(check *conclavev1.UpgradeCheck) upgradeView {
	v := upgradeView{Ready: check.Ready, Problems: check.Problems, threshold: check.Threshold}
	for _, n := range check.Nodes {
		v.Nodes = append(v.Nodes, upgradeNode{ID: n.Id, State: n.State, Role: n.Role, Version: n.Version, Format: n.Format, Revision: n.Revision})
	}
	return v
}

// checkEachNode replaces sys/upgrade-check if a node predates that route, or if the caller's
// policies do not grant it.
func checkEachNode(c *cobra.Command, cluster *client.Client) (*conclavev1.UpgradeCheck, error) {
	list, err := cluster.Sys().ListMembers(c.Context(), new(conclavev1.ListMembersRequest))
	if err != nil {
		return nil, err
	}
	check := new(conclavev1.UpgradeCheck)
	for _, m := range list.GetMembers() {
		n := upgrade.Node(m)
		check.Nodes = append(check.Nodes, n)
		s, err := statusAt(c, m.GetApiAddress())
		if err != nil {
			check.Problems = append(check.Problems, fmt.Sprintf("%s is not responding at %s: %v", n.Id, m.GetApiAddress(), err))
			continue
		}
		n.Version, n.Format, n.Revision, n.Alarms = s.GetVersion(), s.GetFormat(), s.GetRevision().GetIndex(), alarmid.InStatus(s)
		check.Threshold = s.GetThreshold()
	}
	upgrade.Evaluate(check)
	return check, nil
}

func (v *upgradeView) text() cli.Sections {
	t := cli.NewTable("NODE", "STATE", "ROLE", "VERSION", "FORMAT", "REVISION")
	for _, n := range v.Nodes {
		t.Add(n.ID, n.State, n.Role, n.Version, cli.FormatNonZero(n.Format), cli.FormatNonZero(n.Revision))
	}
	text := cli.Sections{t}
	if slices.ContainsFunc(v.Nodes, func(n upgradeNode) bool { return strings.HasPrefix(n.Version, "0.1.0") }) {
		text = append(text, cli.Line("Releases 0.1.0 and 0.2.0 both report their version as 0.1.0 or 0.1.0-dev."))
	}
	for _, warning := range v.Warnings {
		text = append(text, cli.Line("Warning: "+warning))
	}
	if !v.Ready {
		return append(text, cli.Line("Not ready for an upgrade:\n  "+strings.Join(v.Problems, "\n  ")))
	}
	return append(text, v.nextStep())
}

// outdated returns the newest version among the nodes and this binary, and the nodes that have an
// older one, the leader last.
func (v *upgradeView) outdated() (newest string, nodes []string) {
	newest = version.Number
	for _, n := range v.Nodes {
		if version.Compare(n.Version, newest) > 0 {
			newest = n.Version
		}
	}
	for _, leader := range []bool{false, true} {
		for _, n := range v.Nodes {
			if (n.Role == "leader") == leader && version.Compare(n.Version, newest) < 0 {
				nodes = append(nodes, n.ID)
			}
		}
	}
	return cli.Printable(newest), nodes
}

func (v *upgradeView) nextStep() cli.Line {
	newest, nodes := v.outdated()
	switch {
	case len(v.Nodes) == 1 && len(nodes) == 0:
		return cli.Linef("Ready. The node runs version %s. Before you install a newer version, have %d key shares ready to unseal it.", newest, v.threshold)
	case len(v.Nodes) == 1:
		return cli.Linef("Ready. This is the only node: have %d key shares ready to unseal it after the upgrade to %s.", v.threshold, newest)
	case len(nodes) == 0:
		return cli.Linef("Ready. All nodes run version %s. To upgrade, install a newer version on one node at a time, the leader last.", newest)
	}
	stage, order := "", ""
	if len(nodes) < len(v.Nodes) {
		stage = " An upgrade is in progress."
	}
	if len(nodes) > 1 {
		order = ", one at a time and in that order"
	}
	return cli.Linef("Ready.%s Upgrade %s to %s%s.", stage, strings.Join(nodes, ", "), newest, order)
}
