package env

import (
	"fmt"
	"path"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/advice"
)

// proposing adds --propose to a command that has all its other flags.
func proposing(c *cobra.Command) *cobra.Command {
	c.Flags().String("propose", "", "ask the environment's developers to apply the change, for this `reason`")
	if c.Flags().Lookup("local") != nil {
		c.MarkFlagsMutuallyExclusive("propose", "local")
	}
	return c
}

func (t *target) sendProposal(change *conclavev1.ChangeVariablesRequest, dry bool) (*conclavev1.VariableProposal, error) {
	reason, _ := t.c.Flags().GetString("propose")
	if name, _, assigns := strings.Cut(reason, "="); strings.TrimSpace(reason) == "" || strings.HasPrefix(reason, "-") || assigns && !strings.Contains(name, " ") {
		return nil, cli.Usagef("--propose requires a reason, such as --propose 'New mailer'; it must not begin with - or NAME=")
	}
	change.DryRun = dry
	change.Sensitivity, _ = t.c.Flags().GetString("sensitivity")
	in := &conclavev1.ProposeVariablesRequest{Change: change, Reason: reason}
	return cli.CallRoute(t.c, "write", path.Join("sys/variables", t.Service, t.Environment, "proposals"), in, new(conclavev1.VariableProposal))
}

func (t *target) propose(change *conclavev1.ChangeVariablesRequest) error {
	out, err := t.sendProposal(change, t.dryRun())
	if err != nil {
		return err
	}
	if cli.Interactive() {
		t.c.PrintErr(changeview.Text(out.Changes))
	} else {
		for _, note := range out.Changes.Notes {
			cli.Warn(t.c, note)
		}
	}
	reviewers := fmt.Sprintf("the developers and admins of %s (%s)", path.Dir(t.Service), t.Environment)
	if change.DryRun {
		return cli.ShowMessage(t.c, out, cli.Linef("Dry run: the change can be proposed to %s.", reviewers))
	}
	text := fmt.Sprintf("Proposed %s to %s.\nUntil %s, one of them can run: conclave approval approve %[1]s", advice.Quote(out.Request.Id), reviewers, cli.FormatTime(out.Request.Expires.AsTime()))
	if out.Request.Url != nil {
		text += "\nOr open: " + cli.Printable(out.Request.GetUrl())
	}
	return cli.ShowMessage(t.c, out, cli.Line(text))
}
