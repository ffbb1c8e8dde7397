package main

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
)

func policyCommand() *cobra.Command {
	c := group("policy", "Say who may do what, and ask why", policyWrite(), policyRead(), policyList(), policyDelete(), policyWhy(), policyPaths())
	c.Long = `Say who may do what, and ask why.

A policy is a text of rules in Vault's language, in HCL or JSON. Nothing is allowed unless a policy of the caller allows it. With a line such as
environment = "dev" beside its rules, a policy is for secrets of this environment alone.`
	return c
}

func policyWrite() *cobra.Command {
	return &cobra.Command{
		Use: "write NAME FILE", Short: "Store a policy; it counts for the next call of everyone who has it", Args: positional("NAME", "FILE"),
		Example: `  conclave policy write billing billing.hcl
  echo 'path "secret/data/billing/*" { capabilities = ["read"] }' | conclave policy write billing -`,
		RunE: func(c *cobra.Command, args []string) error {
			text, err := readAll(c, args[1])
			if err != nil {
				return err
			}
			if len(bytes.TrimSpace(text)) == 0 { // a program that has failed replaces no policy
				source := args[1]
				if source == "-" {
					source = "standard input"
				}
				return fmt.Errorf("%s holds no policy, so nothing is changed; `conclave policy delete` removes one", source)
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			r, err := cluster.Auth().WritePolicy(c.Context(), &conclavev1.WritePolicyRequest{Name: args[0], Policy: string(text)})
			if err != nil {
				return err
			}
			out := sections{linef("The policy %s is stored.", printable(args[0]))}
			for _, warning := range r.GetWarnings() {
				out = append(out, linef("Warning: %s", warning))
			}
			return show(c, map[string]any{"name": args[0], "warnings": r.GetWarnings()}, out)
		},
	}
}

// readAll returns the text of a file, or of standard input for "-".
func readAll(c *cobra.Command, file string) ([]byte, error) {
	if file != "-" {
		file = "@" + file
	}
	return (&fieldReader{command: c}).decoded(file)
}

func policyRead() *cobra.Command {
	return &cobra.Command{
		Use: "read NAME", Short: "Print a policy as it was written", Args: positional("NAME"), ValidArgsFunction: completePolicies,
		Example: "  conclave policy read billing > billing.hcl",
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			r, err := cluster.Auth().ReadPolicy(c.Context(), &conclavev1.ReadPolicyRequest{Name: args[0]})
			if err != nil {
				return err
			}
			return show(c, map[string]string{"name": r.GetName(), "policy": r.GetPolicy()}, line(strings.TrimSuffix(r.GetPolicy(), "\n")))
		},
	}
}

func policyList() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List the policies", Args: positional(),
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			var names []string
			for request := new(conclavev1.ListPoliciesRequest); ; {
				r, err := cluster.Auth().ListPolicies(c.Context(), request)
				if err != nil {
					return err
				}
				if names, request.After = append(names, r.GetNames()...), r.GetNextAfter(); request.After == "" {
					return show(c, names, line(strings.Join(names, "\n")))
				}
			}
		},
	}
}

func policyDelete() *cobra.Command {
	return withYes(&cobra.Command{
		Use: "delete NAME", Short: "Remove a policy from everyone who has it", Args: positional("NAME"), ValidArgsFunction: completePolicies,
		RunE: func(c *cobra.Command, args []string) error {
			if err := confirm(c, "Whoever has the policy %s loses what it allows, from their next call.", printable(args[0])); err != nil {
				return err
			}
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			if _, err := cluster.Auth().DeletePolicy(c.Context(), &conclavev1.DeletePolicyRequest{Name: args[0]}); err != nil {
				return err
			}
			return show(c, map[string]string{"name": args[0]}, line("Gone."))
		},
	})
}

// someone is whose rights are asked for.
type someone struct {
	self             bool
	accessor, entity string
}

func (s *someone) register(c *cobra.Command) {
	c.Flags().BoolVar(&s.self, "self", false, "your own rights, as if nobody is named")
	c.Flags().StringVar(&s.accessor, "accessor", "", "those of the token with this `accessor`")
	c.Flags().StringVar(&s.entity, "identity", "", "those of the entity with this `name` or id, without the policies of a single token")
	c.MarkFlagsMutuallyExclusive("self", "accessor", "identity")
}

var capabilities = []string{"create", "read", "update", "patch", "delete", "list", "scan", "sudo", "stale"}

func policyWhy() *cobra.Command {
	var whose someone
	c := &cobra.Command{
		Use: "why CAPABILITY PATH", Short: "Name the rule that decides whether someone may do something, or the one that is missing",
		Long: `Name the rule that decides whether someone may do something, or the one that is missing.

CAPABILITY is one of ` + strings.Join(capabilities, ", ") + `. PATH is that of the call: reading the secret secret/app/db is
read secret/data/app/db. If the secret is there, its environment counts as well. The command ends with code 2 if the answer is no.`,
		Example: `  conclave policy why read secret/data/app/db
  conclave policy why update secret/data/app/db --accessor 1c6ac0e4d4a5c6b0e5f1a2b3c4d5e6f7`,
		Args: positional("CAPABILITY", "PATH"),
		ValidArgsFunction: func(_ *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(args) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return capabilities, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(c *cobra.Command, args []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			r, err := cluster.Auth().Why(c.Context(), &conclavev1.WhyRequest{
				Accessor: whose.accessor, EntityId: whose.entity, Capability: args[0], Path: trimSlash(args[1]),
			})
			if err != nil {
				return err
			}
			text := whyText(r)
			if whose.entity != "" && !r.GetAllowed() {
				text = append(text, line("Policies that a role or user of an auth method gives belong to the tokens of its logins: ask for one of these with --accessor."))
			}
			if err := show(c, whyView(r), text); err != nil || r.GetAllowed() {
				return err
			}
			return errReported
		},
	}
	whose.register(c)
	return c
}

func whyView(r *conclavev1.WhyResponse) map[string]any {
	return map[string]any{
		"allowed": r.GetAllowed(), "explanation": r.GetExplanation(), "policy": r.GetPolicy(), "line": r.GetLine(),
		"policies": r.GetPolicies(), "capabilities": r.GetCapabilities(),
	}
}

func whyText(r *conclavev1.WhyResponse) sections {
	answer := "No"
	if r.GetAllowed() {
		answer = "Yes"
	}
	return sections{
		linef("%s: %s.", answer, r.GetExplanation()),
		facts{{"Allowed here", strings.Join(r.GetCapabilities(), ", ")}, {"Policies", strings.Join(r.GetPolicies(), ", ")}},
	}
}

func policyPaths() *cobra.Command {
	var whose someone
	var capability string
	c := &cobra.Command{
		Use: "paths", Short: "List the paths that you or others may use", Args: positional(),
		Example: "  conclave policy paths --capability read\n  conclave policy paths --accessor 1c6ac0e4d4a5c6b0e5f1a2b3c4d5e6f7",
		RunE: func(c *cobra.Command, _ []string) error {
			cluster, err := connect(c)
			if err != nil {
				return err
			}
			paths, text, err := listPaths(c, cluster, &conclavev1.PathsRequest{Accessor: whose.accessor, EntityId: whose.entity, Capability: capability})
			if err != nil {
				return err
			}
			return show(c, paths, text)
		},
	}
	whose.register(c)
	c.Flags().StringVar(&capability, "capability", "", "only paths with this `capability`")
	return c
}

type pathView struct {
	Path         string   `json:"path"`
	Capabilities []string `json:"capabilities"`
	Environments []string `json:"environments,omitempty"`
}

func listPaths(c *cobra.Command, cluster *client.Client, in *conclavev1.PathsRequest) ([]pathView, table, error) {
	r, err := cluster.Auth().ListPaths(c.Context(), in)
	paths, text := []pathView{}, newTable("PATH", "MAY")
	for _, p := range r.GetPaths() {
		paths = append(paths, pathView{p.GetPath(), p.GetCapabilities(), p.GetEnvironments()})
		may := strings.Join(p.GetCapabilities(), ", ")
		if of := p.GetEnvironments(); len(of) > 0 {
			may += "; of secrets, those of the environment " + strings.Join(of, " or ")
		}
		text.add(p.GetPath(), may)
	}
	return paths, text, err
}

func completePolicies(c *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if config, err := configuration(c); err == nil && len(args) == 0 {
		if cluster, err := client.New(config); err == nil {
			defer cluster.Close()
			r, _ := cluster.Auth().ListPolicies(c.Context(), new(conclavev1.ListPoliciesRequest))
			return r.GetNames(), cobra.ShellCompDirectiveNoFileComp
		}
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}
