package operator

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

const sealConsentPath = "sys/seals/consent/attempt"

func sealsCommand() *cobra.Command {
	return cli.Group("seals", "Manage the seals that unseal the cluster automatically",
		sealsAdd(), sealsList(), sealsCheck(), sealsRemove())
}

// sealHealthView is the state of one seal on one node.
type sealHealthView struct {
	Seal        string     `json:"seal"`
	Node        string     `json:"node,omitempty"`
	Working     bool       `json:"working"`
	LastSuccess *time.Time `json:"last_success,omitempty"`
	Problem     string     `json:"problem,omitempty"`
}

func sealHealthOf(h *conclavev1.SealHealth) sealHealthView {
	v := sealHealthView{Seal: h.GetSeal(), Node: h.GetNode(), Working: h.GetWorking(), Problem: h.GetProblem()}
	if h.GetLastSuccess() != nil {
		v.LastSuccess = new(h.GetLastSuccess().AsTime())
	}
	return v
}

func (v sealHealthView) state() string {
	if v.Problem != "" {
		return v.Problem
	}
	return "working"
}

func (v sealHealthView) lastSuccess() string {
	if v.LastSuccess == nil {
		return ""
	}
	return cli.FormatTime(*v.LastSuccess)
}

func (v sealHealthView) String() string {
	if v.LastSuccess == nil {
		return v.Seal + ": " + v.state()
	}
	return fmt.Sprintf("%s: %s (last success %s)", v.Seal, v.state(), v.lastSuccess())
}

type sealView struct {
	Name    string           `json:"name"`
	Type    string           `json:"type"`
	Key     string           `json:"key,omitempty"`
	Added   time.Time        `json:"added"`
	AddedBy string           `json:"added_by,omitempty"`
	Nodes   []sealHealthView `json:"nodes"`
}

type sealsView struct {
	Seals          []sealView `json:"seals"`
	ColdStart      []string   `json:"cold_start_seals"`
	Waits          bool       `json:"waits_for_follower"`
	SharesVerified bool       `json:"shares_verified"`
}

func callSeals(c *cobra.Command, cluster *client.Client, verb, path string) (sealsView, error) {
	v := sealsView{Seals: []sealView{}, ColdStart: []string{}}
	err := cli.Request(c.Context(), cluster, verb, path, nil, &v)
	return v, err
}

func (v sealsView) coldStart() string {
	if len(v.ColdStart) == 0 {
		return "requires key shares"
	}
	text := "automatic, with " + strings.Join(v.ColdStart, " or ")
	if v.Waits {
		text += "; the cluster serves once its follower responds"
	}
	return text
}

func (v sealsView) text(c *cobra.Command) fmt.Stringer {
	if len(v.Seals) == 0 {
		return cli.Linef("The cluster has no seals, so a cold start requires key shares. Run '%s' to add one.", cli.CommandLine(c, "operator seals add NAME"))
	}
	seals, nodes := cli.NewTable("SEAL", "TYPE", "KEY"), cli.NewTable("SEAL", "NODE", "LAST SUCCESS", "STATE")
	for _, s := range v.Seals {
		seals.Add(s.Name, s.Type, s.Key)
		for _, h := range s.Nodes {
			nodes.Add(s.Name, h.Node, h.lastSuccess(), h.state())
		}
	}
	return cli.Sections{seals, nodes, cli.Facts{{"Cold start", v.coldStart()}}}
}

func sealsList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the seals and their state on each node", Args: cli.Positional(),
		Example: "  conclave operator seals list",
		RunE: func(c *cobra.Command, _ []string) error {
			_, err := showSeals(c, "read", "sys/seals")
			return err
		},
	}
}

func showSeals(c *cobra.Command, verb, path string) (sealsView, error) {
	cluster, err := cli.Connect(c)
	if err != nil {
		return sealsView{}, err
	}
	v, err := callSeals(c, cluster, verb, path)
	if err != nil {
		return v, err
	}
	return v, cli.Show(c, v, v.text(c))
}

func sealsCheck() *cobra.Command {
	return &cobra.Command{
		Use: "check", Short: "Check the seals on every node now", Args: cli.Positional(),
		Long: `Check the seals on every node now, instead of within 10 minutes. Each node
decrypts its copy of the root key, and encrypts it again if the seal's key has a
newer version. Run this command before you delete an old version of that key.

The command exits with code 2 if a seal has a problem on any node.`,
		Example: "  conclave operator seals check",
		RunE: func(c *cobra.Command, _ []string) error {
			v, err := showSeals(c, "write", "sys/seals/check")
			for _, s := range v.Seals {
				if err == nil && slices.ContainsFunc(s.Nodes, func(h sealHealthView) bool { return h.Problem != "" }) {
					return cli.ErrReported
				}
			}
			return err
		},
	}
}

func (v ceremonyView) sealFacts() fmt.Stringer {
	if !v.Started {
		return cli.Line("No seal is waiting for the key holders' consent.")
	}
	return cli.Facts{
		{"ID", v.ID},
		{"Requested by", v.Starter},
		{"Seal", v.Seal + " (" + v.SealType + ")"},
		{"Key", v.SealKey},
		{"Effect", "anyone who can use this seal and read a node's disk can decrypt all data"},
		{"State", fmt.Sprintf("%d of %d holders have consented", v.Progress, v.Required)},
	}
}

func sealsAdd() *cobra.Command {
	return &cobra.Command{
		Use: "add NAME", Short: "Test a seal and ask the key holders to add it", Args: cli.Positional("NAME"),
		Long: `Test a seal and ask the key holders to add it. First add a seal block with this
name to the configuration file of every node. No restart is needed.

The seal takes effect when a threshold of key holders has run "conclave operator
share submit seals". The key shares stay valid.`,
		Example: "  conclave operator seals add awskms",
		RunE: func(c *cobra.Command, args []string) error {
			v, err := cli.CallRoute(c, "write", sealConsentPath, map[string]string{"name": args[0]}, new(ceremonyView))
			if err != nil {
				return err
			}
			if len(v.Untested) > 0 {
				cli.Warn(c, "the seal was not tested on these nodes, which are sealed or do not respond: "+strings.Join(v.Untested, ", "))
			}
			return cli.Show(c, v, cli.Sections{v.sealFacts(), cli.Linef("Next, %d key holders must run:\n  %s", v.Required, cli.CommandLine(c, "operator share submit seals --id "+advice.Quote(v.ID)))})
		},
	}
}

func sealsCancel(c *cobra.Command) error {
	v, err := cli.CallRoute(c, "delete", sealConsentPath, nil, new(ceremonyView))
	if err != nil {
		return err
	}
	return cli.Show(c, v, v.sealFacts())
}

func sealsShare(c *cobra.Command) error {
	g := giving{status: sealConsentPath, update: "sys/seals/consent/update", of: "key holders"}
	g.needed = func(v *ceremonyView) (string, fmt.Stringer) { return v.ID, v.sealFacts() }
	v, err := g.run(c)
	if err != nil || !v.Complete {
		return err
	}
	return cli.Show(c, v, cli.Linef("Added the seal %s. Run '%s' to confirm that it works on every node.", v.Seal, cli.CommandLine(c, "operator seals check")))
}

func sealsRemove() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "remove NAME", Short: "Remove a seal", Args: cli.Positional("NAME"),
		Long: `Remove a seal. Every node deletes its copy of the root key for this seal.

Earlier copies of the disks keep theirs. If the seal's key is no longer trusted,
also replace the root key with "conclave operator rekey start".`,
		Example: "  conclave operator seals remove awskms",
		RunE: cli.WithClient(func(c *cobra.Command, cluster *client.Client, args []string) error {
			v, err := callSeals(c, cluster, "read", "sys/seals")
			if err != nil {
				return err
			}
			name := args[0]
			if !slices.ContainsFunc(v.Seals, func(s sealView) bool { return s.Name == name }) {
				return fmt.Errorf("the cluster has no seal %s; run '%s'", name, cli.CommandLine(c, "operator seals list"))
			}
			v.ColdStart = slices.DeleteFunc(v.ColdStart, func(other string) bool { return other == name })
			if len(v.ColdStart) == 0 && !v.SharesVerified {
				cli.Warn(c, "no other seal works, and the key shares were not verified in the last 180 days; if they are lost, a cold start loses all data")
			}
			if err := cli.Confirm(c, "This removes the seal %s. Cold start afterward: %s.", name, v.coldStart()); err != nil {
				return err
			}
			if err := cli.Call(c, "write", "sys/seals/remove", map[string]string{"name": name}, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"removed": name}, cli.Linef(
				"Removed the seal %s. Its key still decrypts earlier copies of the disks, and the disks of nodes that are down.\nTo replace the root key that they contain, run:  %s",
				name, cli.CommandLine(c, "operator rekey start")))
		}),
	})
}
