package operator

import (
	"errors"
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
	Steps    []upgradeStep `json:"steps,omitempty"`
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

// upgradeStep is a stored object or a running program that the upgrade breaks, or that was not
// checked.
type upgradeStep struct {
	Namespace string `json:"namespace,omitempty"`
	Object    string `json:"object"`
	Problem   string `json:"problem"`
	Command   string `json:"command,omitempty"`
	// isRequired says that the step cannot be accepted.
	isRequired bool
}

const acceptSteps = "accept-upgrade-steps"

func acceptFlag(c *cobra.Command, accepted *bool) {
	c.Flags().BoolVar(accepted, acceptSteps, false, "continue although the upgrade from the previous release has upgrade steps")
}

func operatorUpgradeCheck() *cobra.Command {
	var accepted bool
	c := &cobra.Command{
		Use: "upgrade-check", Short: "Check whether the cluster is ready for an upgrade", Args: cli.Positional(),
		Long: `Check whether the cluster is ready for an upgrade. All nodes must be serving and
caught up, and no alarm may be raised, such as a full disk. The command shows
the version and storage format of each node, and which nodes do not yet run the
version of this binary. It warns if a follower cluster is older or absent,
because a primary's storage format waits for its follower.

While a node runs the previous release, the command also searches all namespaces
for stored objects and running programs that the upgrade breaks. It names each
with its command.

It exits with code 2 if the cluster is not ready, or if it names such an object
and --accept-upgrade-steps is not set. That flag does not cover a rekey whose
new key shares are not verified.`,
		Example: "  conclave operator upgrade-check\n  conclave operator upgrade-check && apt-get install conclave",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, _ []string) error {
			check := new(conclavev1.UpgradeCheck)
			failure := cli.Call(c, "read", "sys/upgrade-check", nil, check)
			if failure != nil {
				var err error
				if check, err = checkEachNode(c, cluster); err != nil {
					return err
				}
			}
			upgrade.Evaluate(check) // an older server knows fewer problems
			v := upgradeViewOf(check)
			v.Warnings = followerWarnings(c, cluster)
			if slices.ContainsFunc(check.Nodes, runsPreviousRelease) {
				steps := findUpgradeSteps(c, "")
				if errors.Is(failure, client.ErrDenied) { // lists omit what a caller cannot read
					steps = append(steps, upgradeStep{Object: "the objects that you cannot read", Problem: "not checked: run this command as an operator"})
				}
				v.addSteps(steps, accepted)
			}
			if err := cli.Show(c, v, v.text()); err != nil || v.Ready {
				return err
			}
			return cli.ErrReported
		}),
	}
	acceptFlag(c, &accepted)
	return c
}

func runsPreviousRelease(n *conclavev1.NodeStatus) bool {
	return upgrade.NeedsSteps(n.Version) && !upgrade.IsUnsupported(n.Version)
}

func (v *upgradeView) addSteps(steps []upgradeStep, accepted bool) {
	v.Steps = steps
	if slices.ContainsFunc(steps, func(s upgradeStep) bool { return s.isRequired }) {
		v.Ready = false
		v.Problems = append(v.Problems, "new key shares are not verified; verify them and repeat this check")
	} else if len(steps) > 0 && !accepted {
		v.Ready = false
		v.Problems = append(v.Problems, "upgrade steps are open; take them and repeat this check, or pass --"+acceptSteps)
	}
}

func (s upgradeStep) String() string {
	text := s.Object
	if s.Namespace != "" {
		text += " (namespace " + s.Namespace + ")"
	}
	text = "  " + cli.Printable(text+": "+s.Problem)
	if s.Command != "" {
		text += "\n    " + cli.Printable(s.Command)
	}
	return text
}

func upgradeViewOf(check *conclavev1.UpgradeCheck) upgradeView {
	v := upgradeView{Ready: check.Ready, Problems: check.Problems, threshold: check.Threshold}
	for _, n := range check.Nodes {
		v.Nodes = append(v.Nodes, upgradeNode{ID: n.Id, State: n.State, Role: n.Role, Version: n.Version, Format: n.Format, Revision: n.Revision})
	}
	return v
}

// checkEachNode replaces sys/upgrade-check if the caller's policies do not grant it, or if a node
// is too old for it.
func checkEachNode(c *cobra.Command, cluster *client.Client) (*conclavev1.UpgradeCheck, error) {
	list, err := cluster.Sys().ListMembers(c.Context(), new(conclavev1.ListMembersRequest))
	if err != nil {
		return nil, errors.Join(err, whyUnfit(c, cluster))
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
		n.Version, n.Format, n.Revision, n.Alarms = s.GetVersion(), s.GetFormat(), s.GetRevision().GetIndex(), s.GetAlarmDetails()
		check.Threshold = s.GetThreshold()
	}
	return check, nil
}

// whyUnfit explains a node that has no leader because of the other nodes' versions.
func whyUnfit(c *cobra.Command, cluster *client.Client) (reasons error) {
	s, _ := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest)) // the caller already has an error
	for _, alarm := range s.GetAlarmDetails() {
		if alarmid.Kind(alarm.Id) == "fitness" {
			reasons = errors.Join(reasons, errors.New(alarm.Message))
		}
	}
	return reasons
}

func (v *upgradeView) text() cli.Sections {
	t := cli.NewTable("NODE", "STATE", "ROLE", "VERSION", "FORMAT", "REVISION")
	for _, n := range v.Nodes {
		t.Add(n.ID, n.State, n.Role, n.Version, cli.FormatNonZero(n.Format), cli.FormatNonZero(n.Revision))
	}
	text := cli.Sections{t}
	if len(v.Steps) > 0 {
		lines := []string{"Upgrade steps for " + upgrade.Release + ":"}
		for _, step := range v.Steps {
			lines = append(lines, step.String())
		}
		text = append(text, cli.Line(strings.Join(lines, "\n")))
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
