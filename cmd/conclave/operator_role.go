package main

import "github.com/spf13/cobra"

func operatorRole() *cobra.Command {
	return &cobra.Command{
		Use: "role NODE ROLE", Short: "Make a node a replica, or let it vote again", Args: positional("NODE", "ROLE"),
		Long: `Make a node a replica, or let it vote again.

ROLE is replica or voter. A replica has a full copy and answers reads, but never votes or leads. A voter gets a vote when the
cluster needs one there, and is a standby otherwise. A new node joins as a replica if its config has replica = true.`,
		Example: "  conclave operator role n4 replica\n  conclave operator role n4 voter",
		ValidArgsFunction: func(c *cobra.Command, args []string, begun string) ([]string, cobra.ShellCompDirective) {
			if len(args) == 1 {
				return []string{"replica", "voter"}, cobra.ShellCompDirectiveNoFileComp
			}
			return completeNode(c, args, begun)
		},
		RunE: func(c *cobra.Command, args []string) error {
			node, role := args[0], args[1]
			if role != "replica" && role != "voter" {
				return usage("ROLE is replica or voter")
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Call(c.Context(), "write", "sys/members/"+node, map[string]string{"role": role}); err != nil {
				return err
			}
			text := linef("%s is a replica.", node)
			if role == "voter" {
				text = linef("%s may vote; `conclave operator members` shows whether it does.", node)
			}
			return show(c, map[string]string{"id": node, "role": role}, text)
		},
	}
}
