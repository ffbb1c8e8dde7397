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
			if hasPattern && len(t.view().Sets) > 0 {
				cli.Warn(c, "shared sets are not promoted; include each with `"+advice.For(t.Service, string(to), "").Command("env include SET")+"`")
			}
			in := &conclavev1.ChangeVariablesRequest{Promote: slices.Compact(slices.Sorted(slices.Values(names))), From: t.Environment}
			if t.stored.Version > 0 { // a policy can hide it
				in.FromVersion = new(t.stored.Version)
			}
			t.announce()
			t.Environment = string(to)
			if err := t.describe(); err != nil {
				return err
			}
			t.announceWrite()
			return t.confirmChange(in, always)
		},
	}
	project.AddFlags(c)
	changeFlags(c)
	c.Flags().Var(&from, "from", "source `environment`; the same as --env")
	c.Flags().Var(&to, "to", "destination `environment`")
	return cli.WithYes(c)
}
