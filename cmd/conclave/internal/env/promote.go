package env

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func promoteCommand() *cobra.Command {
	var from, to project.Name
	c := &cobra.Command{
		Use: "promote NAME... --to ENV", Short: "Copy the named variables to another environment", Args: cli.Positional("NAME..."),
		Long: `Copy the named variables to another environment.

A variable that has a schedule, or that refers to another secret, is not copied.
With * in a name, the command lists those variables, and copies the others once
you confirm that. With --yes or in a script, that requires --allow-incomplete.`,
		Example: "  conclave env promote LOG_LEVEL PORT --to prod\n  conclave env promote API_URL --from staging --to prod --yes\n  conclave env promote '*' --to staging\n  conclave env promote MAIL_KEY --to prod --propose 'New mailer'",
		RunE: func(c *cobra.Command, names []string) error {
			if from != "" && c.Flags().Set("env", string(from)) != nil {
				return cli.Usagef("--from and --env both name the source; use --to for the destination")
			}
			t, err := connect(c, project.ToWrite)
			if err != nil {
				return err
			}
			if to == "" || string(to) == t.Environment {
				return cli.Usagef("name a destination other than %s with --to; `%s` shows what is missing", t.Environment, advice.Command("env diff --service %s", t.Service))
			}
			if err := t.describe(); err != nil {
				return err
			}
			names, hasPattern, err := expand(names, t.view().From(reference.FromService))
			if err != nil {
				return fmt.Errorf("%s: %w", t, err)
			}
			sets := t.view().Sets
			in := &conclavev1.ChangeVariablesRequest{Promote: slices.Compact(slices.Sorted(slices.Values(names))), From: t.Environment}
			in.KeepReferences = hasPattern || cli.AllowsIncomplete(c)
			isShown := cli.MayAsk(c) && !c.Flags().Changed("propose") // the question lists what is skipped
			in.RejectSkips = in.KeepReferences && !isShown && !cli.AllowsIncomplete(c)
			if t.stored.Version > 0 { // a policy can hide it
				in.FromVersion = new(t.stored.Version)
			}
			t.announce()
			t.Environment = string(to)
			if err := t.describe(); err != nil {
				return err
			}
			t.announceWrite()
			for _, set := range sets {
				if hasPattern {
					t.adviseOnSet(set.Name)
				}
			}
			return t.confirmChange(in, always)
		},
	}
	project.AddFlags(c)
	changeFlags(c)
	cli.WithAllowIncomplete(c, "skip the variables that cannot be copied")
	c.Flags().Var(&from, "from", "source `environment`; the same as --env")
	c.Flags().Var(&to, "to", "destination `environment`")
	return cli.WithYes(c)
}

// adviseOnSet says how the destination of a promotion gets a shared set, unless it has the set.
func (t *target) adviseOnSet(set string) {
	if slices.ContainsFunc(t.stored.Variables, func(v *conclavev1.VariableInfo) bool { return v.Name == set }) {
		return
	}
	step := "include it with `" + t.suggest().Command("env include %s", set) + "`"
	if e, err := (project.Selection{Service: set, Environment: t.Environment}).Describe(t.c.Context(), t.cluster); err == nil && e.Version == 0 {
		step = "first give it variables in " + t.Environment + " with `" + advice.For(set, t.Environment, "").Command("env set NAME") + "`"
	}
	if !t.stored.Writable {
		step = "an admin can " + step
	}
	cli.Warn(t.c, "the shared set "+set+" is not promoted; "+step)
}
