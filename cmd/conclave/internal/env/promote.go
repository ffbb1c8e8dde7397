package env

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func promoteCommand() *cobra.Command {
	var from, to project.Name
	c := &cobra.Command{
		Use: "promote NAME... --to ENV", Short: "Copy the named variables to another environment", Args: cli.Positional("NAME..."),
		Long: `Copy the named variables to another environment.

A variable that has a schedule, or that refers to another secret, is not copied.
With * in a name, the command lists those variables, and copies the others once
you confirm that. With --yes or in a script, that requires --allow-incomplete.
The same applies to the variables of a shared set that the destination lacks.`,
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
			source := t.view()
			patterns := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !strings.Contains(name, "*") })
			names, hasPattern, err := expand(names, source.From(reference.FromService))
			if err != nil {
				return fmt.Errorf("%s: %w", t, err)
			}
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
			steps := t.stepsForSets(source, in.From, patterns)
			if len(steps) > 0 && in.RejectSkips {
				return t.errIncomplete(in, steps)
			}
			for _, step := range steps {
				cli.Warn(c, step)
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

// stepsForSets says how the destination of a promotion gets the matching variables that the source
// has from shared sets. It is empty if the destination has them all.
func (t *target) stepsForSets(source *reference.Environment, from string, patterns []string) (all []string) {
	present := t.view()
	for _, set := range source.Sets {
		missing := slices.DeleteFunc(source.From(reference.Origin(set.Name)), func(name string) bool {
			return !dotenv.MatchesAny(patterns, name) || present.Entry(name) != nil
		})
		if len(missing) == 0 {
			continue
		}
		stored, _ := project.Selection{Service: set.Name, Environment: t.Environment}.Describe(t.c.Context(), t.cluster) // it only selects advice
		inSet := reference.Described(stored, nil, nil)
		var steps []string
		if names := slices.DeleteFunc(slices.Clone(missing), func(name string) bool { return inSet.Entry(name) != nil }); len(names) > 0 {
			if stored != nil && stored.Version == 0 { // a pattern could replace no value
				names = patterns
			}
			steps = append(steps, advice.For(set.Name, from, "").Command("env promote"+strings.Repeat(" %s", len(names))+" --to %s", slices.Concat(names, []string{t.Environment})...))
		}
		if steps == nil || !slices.ContainsFunc(present.Sets, func(s reference.Set) bool { return s.Name == set.Name }) {
			steps = append(steps, t.suggest().Command("env include %s", set.Name))
		}
		run := "run"
		if !t.stored.Writable {
			run = "a developer of " + t.Environment + " can run"
		}
		all = append(all, fmt.Sprintf("%s lacks %s of the shared set %s; %s `%s`", t.Environment, join(missing), set.Name, run, strings.Join(steps, "`, and then `")))
	}
	return all
}

// errIncomplete also has the variables that the server cannot copy, so that one attempt names all.
func (t *target) errIncomplete(in *conclavev1.ChangeVariablesRequest, steps []string) error {
	var others error
	if t.stored.Writable && t.mayPlan() {
		_, others = t.send(in, true)
	}
	return errors.Join(errors.New("nothing was copied, because these variables are in shared sets; to copy the others, add --allow-incomplete:\n"+strings.Join(steps, "\n")), others)
}
