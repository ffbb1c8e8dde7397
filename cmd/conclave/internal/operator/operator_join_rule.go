package operator

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

const (
	joinRulePath    = "sys/join-rule"
	joinRuleAttempt = "sys/join-rule/attempt"
)

func joinRuleCommand() *cobra.Command {
	return cli.Group("join-rule", "Manage the rule by which Kubernetes pods join the cluster",
		joinRuleShow(), joinRuleSet(), joinRuleAdmit(), joinRuleDelete())
}

type joinRuleView struct {
	Namespace string   `json:"service_account_namespace"`
	Name      string   `json:"service_account_name"`
	Nodes     []string `json:"node_ids"`
}

func (r joinRuleView) facts() cli.Facts {
	return cli.Facts{{"Service account", r.Namespace + "/" + r.Name}, {"Pods", strings.Join(r.Nodes, ", ")}}
}

func (v ceremonyView) joinRuleFacts() fmt.Stringer {
	if !v.Started || v.JoinRule == nil {
		return cli.Line("No join rule is waiting for consent.")
	}
	return append(cli.Facts{
		{"ID", v.ID},
		{"Requested by", v.Starter},
		{"Request", "let these pods join the cluster, which gives them the root key"},
		{"State", fmt.Sprintf("%d of %d holders have consented", v.Progress, v.Required)},
	}, v.JoinRule.facts()...)
}

func joinRuleShow() *cobra.Command {
	return &cobra.Command{
		Use: "show", Short: "Show the join rule", Args: cli.Positional(), Example: "  conclave operator join-rule show",
		RunE: func(c *cobra.Command, _ []string) error {
			var v struct {
				Rule         joinRuleView `json:"rule"`
				SuspendedFor string       `json:"suspended_for,omitempty"`
				Removed      []string     `json:"removed_node_ids,omitempty"`
			}
			if err := cli.Call(c, "read", joinRulePath, nil, &v); err != nil {
				return err
			}
			state := "active"
			if v.SuspendedFor != "" {
				state = "suspended by a break-glass order for the node " + v.SuspendedFor
			}
			facts := append(cli.Facts{{"State", state}}, v.Rule.facts()...)
			if len(v.Removed) > 0 {
				facts = append(facts, cli.Facts{{"Removed", strings.Join(v.Removed, ", ")}}...)
			}
			return cli.Show(c, v, facts)
		},
	}
}

func joinRuleSet() *cobra.Command {
	var nodes []string
	c := &cobra.Command{
		Use: "set NAMESPACE/SERVICE-ACCOUNT", Short: "Propose a join rule to the key holders", Args: cli.Positional("NAMESPACE/SERVICE-ACCOUNT"),
		Long: `Propose a join rule to the key holders. It replaces the current rule, and ends a
suspension, when they have run "conclave operator share submit join-rule".

A node that joins receives the root key. Anyone who can create pods or tokens in
the Kubernetes namespace can therefore read all secrets.`,
		Example: "  conclave operator join-rule set conclave/conclave --pods conclave-0,conclave-1,conclave-2",
		RunE: func(c *cobra.Command, args []string) error {
			namespace, name, ok := strings.Cut(args[0], "/")
			if !ok || len(nodes) == 0 {
				return cli.Usagef("specify the service account as NAMESPACE/NAME, and the pods with --pods")
			}
			var v ceremonyView
			if err := cli.Call(c, "write", joinRuleAttempt, joinRuleView{namespace, name, nodes}, &v); err != nil {
				return err
			}
			return cli.Show(c, v, cli.Sections{
				v.joinRuleFacts(), cli.Linef("Next, %d key holders must run:\n  %s", v.Required, cli.CommandLine(c, "operator share submit join-rule --id "+advice.Quote(v.ID))),
			})
		},
	}
	c.Flags().StringSliceVar(&nodes, "pods", nil, "`names` of the pods that can join, which are their node IDs")
	return c
}

func joinRuleShare(c *cobra.Command) error {
	g := giving{
		status: joinRuleAttempt, update: "sys/join-rule/update", of: "key holders",
		needed: func(v *ceremonyView) (string, fmt.Stringer) { return v.ID, v.joinRuleFacts() },
	}
	v, err := g.run(c)
	if err != nil || !v.Complete {
		return err
	}
	return cli.Show(c, v, cli.Line("The key holders have consented. The join rule is in effect."))
}

func joinRuleCancel(c *cobra.Command) error {
	if err := cli.Call(c, "delete", joinRuleAttempt, nil, nil); err != nil {
		return err
	}
	return cli.Show(c, ceremonyView{}, ceremonyView{}.joinRuleFacts())
}

func joinRuleAdmit() *cobra.Command {
	return &cobra.Command{
		Use: "admit NODE", Short: "Let a removed node join by the rule again", Args: cli.Positional("NODE"),
		Long: `Let a removed node join by the rule again. If its pod still has the old data,
the node replaces the data when it joins, and keeps only its audit log.`,
		Example: "  conclave operator join-rule admit conclave-2",
		RunE: func(c *cobra.Command, args []string) error {
			if err := cli.Call(c, "write", joinRulePath+"/admit/"+args[0], nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"admitted": args[0]}, cli.Linef("Admitted %s. Its pod can join while the join rule is active.", args[0]))
		},
	}
}

func joinRuleDelete() *cobra.Command {
	return cli.WithYes(&cobra.Command{
		Use: "delete", Short: "Delete the join rule", Args: cli.Positional(), Example: "  conclave operator join-rule delete",
		RunE: func(c *cobra.Command, _ []string) error {
			if err := cli.Confirm(c, "This deletes the join rule. Pods then need join tokens, and a new rule needs the key holders' consent."); err != nil {
				return err
			}
			if err := cli.Call(c, "delete", joinRulePath, nil, nil); err != nil {
				return err
			}
			return cli.Show(c, map[string]bool{"deleted": true}, cli.Line("Deleted the join rule. The current nodes remain members."))
		},
	})
}
