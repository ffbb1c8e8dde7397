package main

import (
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/span"
)

func operatorCommand() *cobra.Command {
	return group("operator", "Set up and run a cluster",
		operatorInit(), operatorUnseal(), operatorStatus(), operatorMembers(), operatorJoinToken(), operatorJoin(),
		operatorRemove(), operatorRole(), operatorTransfer(), operatorPrefer(), operatorRestartGrant(), operatorUpgradeCheck(), operatorSetTimeBack(), operatorSeal(), operatorRecover(), operatorConfirm(), shareCommand(), rekeyCommand(), rootTokenCommand(), operatorRotate(), snapshotCommand(), drCommand(), certCommand(), caCommand())
}

type memberView struct {
	ID          string `json:"id"`
	State       string `json:"state"`
	Role        string `json:"role"`
	Datacenter  string `json:"datacenter,omitempty"`
	Zone        string `json:"zone,omitempty"`
	APIAddress  string `json:"api_address"`
	PeerAddress string `json:"peer_address"`
	Incarnation uint64 `json:"incarnation"`
	// RoundTrip is to the leader, in milliseconds.
	RoundTrip float64 `json:"round_trip_ms,omitempty"`
}

func memberOf(m *conclavev1.Member) memberView {
	v := memberView{
		ID: m.GetId(), State: "serving", Role: "standby", Datacenter: m.GetDatacenter(), Zone: m.GetZone(),
		APIAddress: m.GetApiAddress(), PeerAddress: m.GetPeerAddress(), Incarnation: m.GetIncarnation(), RoundTrip: m.GetRoundTripMs(),
	}
	switch {
	case !m.GetReachable():
		v.State = "unreachable"
	case m.GetSealed():
		v.State = "sealed"
	}
	switch {
	case m.GetLeader():
		v.Role = "leader"
	case m.GetVoter():
		v.Role = "voter"
	case m.GetReplica():
		v.Role = "replica"
	}
	return v
}

func memberTable(members []memberView) fmt.Stringer {
	if len(members) == 0 {
		return sections{}
	}
	t := newTable("NODE", "STATE", "ROLE", "DATACENTER", "ZONE", "API", "PEER")
	for _, m := range members {
		t.add(m.ID, m.State, m.Role, m.Datacenter, m.Zone, m.APIAddress, m.PeerAddress)
	}
	return t
}

func listMembers(c *cobra.Command, cluster *client.Client) ([]memberView, error) {
	layout, err := readLayout(c, cluster)
	return layout.Members, err
}

func operatorMembers() *cobra.Command {
	return &cobra.Command{
		Use: "members", Short: "List the nodes and their sites", Args: positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			layout, err := readLayout(c, cluster)
			if err != nil {
				return err
			}
			return show(c, layout.Members, layout.text())
		},
	}
}

func operatorSeal() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "seal", Short: "Make all nodes forget the keys, now", Args: positional(),
		Long: "Make all nodes forget the keys, now. Nothing is lost; key shares open the cluster again.",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			status, err := cluster.Sys().Status(c.Context(), new(conclavev1.StatusRequest))
			if err != nil {
				return err
			}
			if status.GetSealed() {
				return show(c, statusOf(status), line("The cluster is sealed already."))
			}
			for _, alarm := range status.GetAlarms() {
				if strings.Contains(alarm, "the key shares of generation ") { // of an unconfirmed rekey, at every node
					warn(c, alarm)
				}
			}
			err = confirm(c, "All nodes stop serving until %d key shares are given.", status.GetThreshold())
			if err != nil {
				return err
			}
			if _, err := cluster.Sys().Seal(c.Context(), new(conclavev1.SealRequest)); err != nil {
				return err
			}
			return show(c, map[string]bool{"sealed": true}, line("Sealed. `conclave operator unseal` opens the cluster again."))
		},
	})
}

func operatorRemove() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "remove NODE", Short: "Remove a node for good", Args: positional("NODE"), ValidArgsFunction: completeNode,
		Long: `Remove a node for good. It is refused from now on, even with its old certificate; to come back it joins anew with an empty data
directory. Wipe its disk.`,
		Example: "  conclave operator remove n3",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			members, err := listMembers(c, cluster)
			if err != nil {
				return err
			}
			node, rest := "", 0
			for _, m := range members {
				if m.ID == args[0] {
					node = fmt.Sprintf("%s (%s, %s, %s)", m.ID, m.State, m.Role, m.PeerAddress)
				} else if m.Role == "leader" || m.Role == "voter" {
					rest++
				}
			}
			if node == "" {
				return fmt.Errorf("there is no node %q; `conclave operator members` lists them", args[0])
			}
			if err := confirm(c, "The node %s will be removed for good; %d voters stay.", node, rest); err != nil {
				return err
			}
			if _, err := cluster.Sys().RemoveMember(c.Context(), &conclavev1.RemoveMemberRequest{NodeId: args[0]}); err != nil {
				return err
			}
			return show(c, map[string]string{"removed": args[0]}, linef("%s is removed. Stop it and delete its data directory, except for the folder audit.", args[0]))
		},
	})
}

func completeNode(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	config, err := configuration(c)
	if err != nil || len(args) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	config.Timeout = 2 * time.Second
	cluster, err := client.New(config)
	if err != nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	defer cluster.Close()
	members, _ := listMembers(c, cluster)
	var ids []string
	for _, m := range members {
		ids = append(ids, m.ID)
	}
	return ids, cobra.ShellCompDirectiveNoFileComp
}

func operatorTransfer() *cobra.Command {
	return &cobra.Command{
		Use: "transfer [NODE]", Short: "Hand leadership to another node", Args: positional("[NODE]"), ValidArgsFunction: completeNode,
		Example: "  conclave operator transfer       # before work on the leader\n  conclave operator transfer n2",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			request := new(conclavev1.TransferLeadershipRequest)
			if len(args) > 0 {
				request.NodeId = args[0]
			}
			r, err := cluster.Sys().TransferLeadership(c.Context(), request)
			if err != nil {
				return err
			}
			warnOfPreference(c, cluster, r.GetLeaderId())
			return show(c, map[string]string{"leader": r.GetLeaderId()}, linef("%s leads now.", r.GetLeaderId()))
		},
	}
}

func operatorSetTimeBack() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "set-time-back", Short: "Set the time of the cluster back to that of its clocks", Args: positional(),
		Long: `Set the time of the cluster back to that of its clocks. Use it when an alarm says that the time is ahead, because clocks were wrong for
a while. Set the clocks of the nodes right first (NTP). Tokens keep the TTL that they have left.`,
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if err := confirm(c, "The time by which tokens expire will be that of the nodes' clocks."); err != nil {
				return err
			}
			r, err := cluster.Generic().Call(c.Context(), &conclavev1.CallRequest{Verb: "write", Path: "sys/time", Input: []byte("{}")})
			if err != nil {
				return err
			}
			var back struct {
				Seconds int64 `json:"set_back_seconds"`
			}
			if err := json.Unmarshal(r.GetOutput(), &back); err != nil {
				return err
			}
			return show(c, back, linef("The time was set back by %s.", span.String(time.Duration(back.Seconds)*time.Second)))
		},
	})
}
