package env

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func annotateCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "annotate NAME...", Short: "Add a note to variables, or declare their kind", Args: cli.Positional("NAME..."),
		Long: `Add a note to variables, or declare their kind. This creates no version.

Everyone who can see the name can read the note. The kind affects reminders and
leak marks, and never who can read the value.`,
		Example: "  conclave env annotate STRIPE_KEY --note 'Billing dashboard, API keys'\n  conclave env annotate REGION PGHOST --setting --env prod",
	}
	note := c.Flags().String("note", "", "one line of `text`, up to 256 bytes; '' removes the note")
	setting := c.Flags().Bool("setting", false, "declare that the value grants no access")
	credential := c.Flags().Bool("credential", false, "declare that the value grants access")
	return onEachTarget(c, project.ToWrite, func(t *target, args []string) error {
		in := new(conclavev1.AnnotateVariableRequest)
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
		names, _, err := expand(args, t.view().From(reference.FromService))
		if err != nil {
			return fmt.Errorf("%s: %w", t, err)
		}
		for _, name := range names { // so that a mistyped name changes nothing
			if len(names) > 1 && !t.view().Entry(name).Is(reference.FromService) {
				return fmt.Errorf("%s has no variable %q of its own; see `%s`", t, name, t.suggest().Command("env list"))
			}
		}
		var lines []string
		for _, in.Variable = range names {
			if err := t.cluster.AnnotateVariable(c.Context(), t.Service, t.Environment, in); err != nil {
				c.PrintErr(strings.Join(append(lines, ""), "\n"))
				return err
			}
			lines = append(lines, fmt.Sprintf("%s: %s %s.", t, cli.Printable(in.Variable), strings.Join(done, " and ")))
		}
		in.Variable = strings.Join(names, ",")
		return cli.ShowMessage(c, in, cli.Line(strings.Join(lines, "\n")))
	})
}
