package operator

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

// layoutView is where the nodes are.
type layoutView struct {
	Members   []memberView `json:"members,omitempty"`
	Sites     []siteView   `json:"sites,omitempty"`
	Preferred string       `json:"preferred_datacenter,omitempty"`
}

type siteView struct {
	Datacenter  string  `json:"datacenter"`
	Zone        string  `json:"zone,omitempty"`
	Nodes       uint32  `json:"nodes"`
	Voters      uint32  `json:"voters"`
	Reachable   uint32  `json:"reachable"`
	Leader      bool    `json:"leader"`
	Write       float64 `json:"write_ms"`
	MayBeLost   bool    `json:"may_be_lost"`
	SpareVoters uint32  `json:"spare_voters"`
}

func readLayout(c *cobra.Command, cluster *client.Client) (layoutView, error) {
	r, err := cluster.Sys().ListMembers(c.Context(), new(conclavev1.ListMembersRequest))
	if err != nil {
		return layoutView{}, err
	}
	v := layoutView{Members: []memberView{}, Preferred: r.GetPreferredDatacenter()}
	for _, m := range r.GetMembers() {
		v.Members = append(v.Members, memberOf(m))
	}
	for _, s := range r.GetSites() {
		v.Sites = append(v.Sites, siteView{
			Datacenter: s.GetDatacenter(), Zone: s.GetZone(), Nodes: s.GetNodes(), Voters: s.GetVoters(), Reachable: s.GetReachable(),
			Leader: s.GetLeader(), Write: s.GetWriteMs(), MayBeLost: s.GetMayBeLost(), SpareVoters: s.GetSpareVoters(),
		})
	}
	return v, nil
}

func (v layoutView) text() fmt.Stringer {
	text := cli.Sections{memberTable(v.Members)}
	if len(v.Sites) > 0 {
		t := cli.NewTable("LOCATION", "NODES UP", "VOTERS", "WRITE LATENCY", "IF LOST")
		for _, s := range v.Sites {
			t.Add(s.name(), fmt.Sprintf("%d of %d", s.Reachable, s.Nodes), fmt.Sprint(s.Voters), s.latency(), s.loss())
		}
		text = append(text, t)
	}
	if v.Preferred != "" {
		text = append(text, preferenceLine(v.Preferred))
	}
	return text
}

func (s siteView) name() string {
	switch {
	case s.Zone != "":
		return "zone " + s.Zone
	case s.Datacenter != "":
		return s.Datacenter
	}
	return "(no label)"
}

func (s siteView) latency() string {
	switch {
	case s.Reachable == 0:
		return "-"
	case s.Write < 10:
		return fmt.Sprintf("%.1f ms + disk", s.Write)
	}
	return fmt.Sprintf("%.0f ms + disk", s.Write)
}

func (s siteView) loss() string {
	outcome := "service continues"
	switch {
	case !s.MayBeLost:
		return "THE CLUSTER STOPS: no quorum"
	case s.Reachable == 0:
		outcome = "currently unreachable"
	case s.Leader:
		outcome += " after an election"
	}
	return fmt.Sprintf("%s; spare voters: %d", outcome, s.SpareVoters)
}

func preferenceLine(datacenter string) cli.Line {
	if datacenter == "" {
		return "No datacenter is preferred for the leader."
	}
	return cli.Linef("The datacenter %s is preferred for the leader.", cli.Printable(datacenter))
}

func operatorPrefer() *cobra.Command {
	c := &cobra.Command{
		Use: "prefer [DATACENTER]", Short: "Set the preferred datacenter for the leader", Args: cli.Positional("[DATACENTER]"),
		Long: `Set the preferred datacenter for the leader. Writes are fastest from the
leader's datacenter.

While no voter there can lead, a node elsewhere leads and later transfers
leadership back. Without an argument, the command shows the current setting.`,
		Example: "  conclave operator prefer fra\n  conclave operator prefer --none",
		RunE: func(c *cobra.Command, args []string) error {
			verb, preference := "read", struct {
				Datacenter string `json:"datacenter"`
			}{}
			var input any
			switch none, _ := c.Flags().GetBool("none"); {
			case none && len(args) > 0:
				return cli.Usagef("specify either a datacenter or --none")
			case none:
				verb = "delete"
			case len(args) > 0:
				verb, input = "write", map[string]string{"datacenter": args[0]}
			}
			cluster, err := cli.Connect(c)
			if err != nil {
				return err
			}
			out, err := cluster.Call(c.Context(), verb, "sys/leader-preference", input)
			if err == nil && len(out) > 0 {
				err = json.Unmarshal(out, &preference)
			}
			if err != nil {
				return err
			}
			return cli.Show(c, preference, preferenceLine(preference.Datacenter))
		},
	}
	c.Flags().Bool("none", false, "clear the preference")
	return c
}

// warnOfPreference tells who has moved the lead that it will not stay. The transfer has succeeded,
// so it is no error if the members cannot be listed.
func warnOfPreference(c *cobra.Command, cluster *client.Client, leader string) {
	v, _ := readLayout(c, cluster)
	if v.Preferred != "" && slices.ContainsFunc(v.Members, func(m memberView) bool { return m.ID == leader && m.Datacenter != v.Preferred }) {
		cli.Warn(c, fmt.Sprintf("leadership returns to %s as soon as a node there can lead; run `conclave operator prefer --none` to prevent that", v.Preferred))
	}
}
