package env

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
)

func renameCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "rename OLD NEW", Short: "Rename a variable, and keep its value, age, note and kind", Args: cli.Positional("OLD", "NEW"),
		Long: `Rename a variable, and keep its value, age, note, kind and leak mark.
References to it in the environment, and your own overrides, get the new name.
With several environments, either all of them change, or none.

If a schedule, a preview or another service depends on the old name, the command
names it, and changes nothing. Programs get the new name when they restart, so
deploy code that accepts both names first.`,
		Example: "  conclave env rename MAIL_KEY SMTP_KEY\n  conclave env rename MAIL_KEY SMTP_KEY --env dev --env staging --yes",
	}
	c.Flags().Bool("dry-run", false, "name the changes without making them")
	return writingTarget(plural(cli.WithYes(c)), func(t *target, args []string) error {
		in := &conclavev1.ChangeVariablesRequest{Set: []*conclavev1.VariableValue{{Name: args[1], Renames: &args[0], KeepValue: true, MustBeNew: true}}}
		for _, each := range t.all {
			if err := each.planOverrideMoves(args[0], args[1]); err != nil {
				return err
			}
		}
		if len(t.all) == 1 || t.dryRun() || c.Flags().Changed("propose") {
			return t.change(in)
		}
		return t.renameEverywhere(in)
	})
}

// renameEverywhere sends one request for all environments.
func (t *target) renameEverywhere(change *conclavev1.ChangeVariablesRequest) error {
	if wait, _ := t.c.Flags().GetBool("wait"); wait {
		return cli.Usagef("with --wait, rename the variable in one environment at a time")
	}
	in := &conclavev1.RenameVariableRequest{Name: change.Set[0].GetRenames(), NewName: change.Set[0].Name}
	var text strings.Builder
	isRisky := false
	for _, each := range t.all {
		in.Environments = append(in.Environments, each.Environment)
		if cli.HasYes(t.c) || !each.mayPlan() {
			continue
		}
		plan, err := each.plan(change)
		if err != nil {
			return fmt.Errorf("nothing was changed, because of %s: %w", each, err)
		}
		each.address(plan)
		isRisky = isRisky || hasRisk(plan)
		fmt.Fprintf(&text, "Changes to %s:\n%s", each, changeview.Text(plan))
	}
	if isRisky {
		if err := cli.Confirm(t.c, "%sApply?", &text); err != nil {
			return err
		}
	}
	out, err := cli.CallRoute(t.c, "write", "sys/services/"+t.Service+"/rename-variable", in, new(conclavev1.RenamedVariable))
	if err != nil {
		return err
	}
	results := out.Changes
	return t.forEach(func(each *target) error {
		result := results[0]
		results = results[1:]
		return each.showChange(change, result)
	})
}
