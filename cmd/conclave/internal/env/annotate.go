package env

import (
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
)

func annotateCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "annotate NAME", Short: "Add a note to a variable, or declare its kind", Args: cli.Positional("NAME"),
		Long: `Add a note to a variable, or declare its kind. This creates no version.

Everyone who can see the name can read the note. The kind affects reminders and
leak marks, and never who can read the value.`,
		Example: "  conclave env annotate STRIPE_KEY --note 'Billing dashboard, API keys'\n  conclave env annotate REGION --setting --env prod",
	}
	note := c.Flags().String("note", "", "one line of `text`, up to 256 bytes; '' removes the note")
	setting := c.Flags().Bool("setting", false, "declare that the value grants no access")
	credential := c.Flags().Bool("credential", false, "declare that the value grants access")
	return onEachTarget(c, project.ToWrite, func(t *target, args []string) error {
		in := &conclavev1.AnnotateVariableRequest{Variable: args[0]}
		var done []string
		switch {
		case *setting && *credential:
			return cli.Usagef("specify --setting or --credential, not both")
		case *setting:
			in.Declared, done = new("setting"), append(done, "is declared a setting")
		case *credential:
			in.Declared, done = new("credential"), append(done, "is declared a credential")
		}
		switch {
		case *note != "":
			in.Note, done = note, append(done, "has a new note")
		case c.Flags().Changed("note"):
			in.Note, done = note, append(done, "has no note")
		case done == nil:
			return cli.Usagef("specify --note, --setting or --credential")
		}
		if err := t.cluster.AnnotateVariable(c.Context(), t.Service, t.Environment, in); err != nil {
			return err
		}
		return cli.ShowMessage(c, in, cli.Linef("%s: %s %s.", t, join(args), strings.Join(done, " and ")))
	})
}
