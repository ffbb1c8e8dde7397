package env

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
)

func leakedCommand() *cobra.Command {
	in := new(conclavev1.LeakRequest)
	c := &cobra.Command{
		Use: "leaked NAME...", Short: "Mark the values of variables as leaked, and find their copies", Args: cli.Positional("NAME..."),
		Long: `Mark the current values of variables as leaked, and show where they are stored,
used and copied, and who has read them. Run it before you replace the values.

A variable stays leaked while it has a marked value. Services keep receiving
that value, and a new value does not revoke it: do that at its issuer.`,
		Example: `  conclave env leaked STRIPE_KEY --env prod
  conclave env leaked STRIPE_KEY --env prod --undo --reason 'a test key'`,
	}
	c.Flags().Bool("dry-run", false, "show the report without changing a mark")
	c.Flags().BoolVar(&in.Undo, "undo", false, "remove the marks that this command has set")
	c.Flags().StringVar(&in.Reason, "reason", "", "why the values are no risk; required with --undo")
	c.MarkFlagsRequiredTogether("undo", "reason")
	return onEachTarget(cli.WithYes(c), project.ToWrite, func(t *target, names []string) error {
		names, _, err := expand(names, t.view().Names())
		if err != nil {
			return errors.New("a name with a * matches no variable; see `" + t.suggest().Command("env list") + "`") // it can be a pasted value
		}
		in.Basis = ""
		yes, _ := c.Flags().GetBool("yes")
		send := func(dry bool) (*conclavev1.LeakReport, error) {
			in.Names, in.DryRun = names, dry
			return cli.CallRoute(c, "write", "sys/variables/"+t.Service+"/"+t.Environment+"/leaked", in, new(conclavev1.LeakReport))
		}
		t.announce()
		out, err := send(t.dryRun() || !yes)
		switch {
		case err != nil:
			return err
		case yes || t.dryRun():
			return cli.ShowMessage(c, out, cli.Line(t.leakText(out)+"\n"+t.leakSteps(in, out)))
		}
		question := "Mark " + join(names) + " as leaked?"
		if in.Undo {
			question = "Remove the leak marks of " + join(names) + "?"
		}
		c.PrintErrln(t.leakText(out))
		if err := cli.Confirm(c, "%s", question); err != nil {
			return err
		}
		in.Basis = out.Basis
		if out, err = send(false); err != nil {
			return err
		}
		if err := cli.ShowMessage(c, out, cli.Line(t.leakSteps(in, out))); err != nil || in.Undo {
			return err
		}
		return offerRotations(c, out)
	})
}

func (t *target) leakText(r *conclavev1.LeakReport) string {
	var lines, users []string
	readers := map[string][]string{}
	row := func(label string, texts ...string) {
		if len(texts) > 0 {
			lines = append(lines, fmt.Sprintf("%-10s %s", label, join(texts)))
		}
	}
	service := func(app string) string { return path.Dir(app) + " (" + path.Base(app) + ")" }
	for _, p := range r.Places {
		label, text := "Stored in", strings.TrimSuffix(p.Path+"#"+p.Field, "#")
		if p.Copy {
			label = "Copy"
		}
		if p.App != "" {
			text = service(p.App) + " " + p.Field
		}
		if p.Skipped != "" {
			text += " (skipped: " + p.Skipped + ")"
		}
		row(label, text)
	}
	for _, app := range r.UsedBy {
		users = append(users, service(app))
	}
	for _, x := range r.Readers {
		status := x.Status
		if status == "stopped" {
			status = "last at " + cli.FormatTime(x.Last.AsTime())
		}
		name := cmp.Or(x.GetPerson(), x.Name)
		readers[name] = append(readers[name], status)
	}
	row("Used by", users...)
	for _, name := range namesOf(readers) {
		row("Read by", name+" ("+strings.Join(readers[name], "; ")+")")
	}
	for _, note := range r.Notes {
		lines = append(lines, cli.Printable(note))
	}
	return cli.InTeamWords(t.c, strings.Join(lines, "\n"))
}

func (t *target) leakSteps(in *conclavev1.LeakRequest, r *conclavev1.LeakReport) string {
	var marked, scheduled, skipped []string
	for _, p := range r.Places {
		line := "\n  " + cli.Printable(cli.CommandLine(t.c, strings.TrimPrefix(p.Command, "conclave ")))
		if p.Skipped == "" && p.Scheduled {
			scheduled = append(scheduled, "\n  "+cli.Printable(p.Command)) // the admin has another context
		} else if p.Skipped == "" {
			marked = append(marked, line)
		} else {
			skipped = append(skipped, line)
		}
	}
	text := "Marked " + join(in.Names) + " as leaked."
	if in.DryRun {
		text = "Dry run: no mark was changed."
	} else if in.Undo {
		text = "Removed the leak marks of " + join(in.Names) + ", except in any skipped place."
	}
	if in.Undo {
		return text
	}
	if len(marked) > 0 || len(scheduled) == 0 {
		text += " A new value does not revoke the old one.\nRevoke it at its issuer, and store a new one:" + strings.Join(slices.Compact(marked), "")
	}
	if len(scheduled) > 0 {
		text += "\nIt has a schedule. A team admin replaces it without a grace period:" + strings.Join(slices.Compact(scheduled), "")
	}
	if len(skipped) > 0 {
		text += "\nThe skipped places are not marked. If they have the same credential, replace it too:" + strings.Join(slices.Compact(skipped), "")
	}
	return text
}

func offerRotations(c *cobra.Command, r *conclavev1.LeakReport) error {
	offered := map[string]bool{}
	for _, p := range r.Places {
		if !p.Rotatable || p.Scheduled || p.Copy || p.Skipped != "" || offered[p.Path] {
			continue
		}
		offered[p.Path] = true
		if yes, _ := cli.AskYesNo(c, "Rotate "+cli.Printable(p.Path)+" now, without a grace period?"); !yes {
			continue
		}
		if err := cli.Call(c, "write", "sys/rotation/rotate/"+p.Path, &conclavev1.RotateRequest{Compromised: true}, new(conclavev1.RotationImpact)); err != nil {
			return err
		}
		c.PrintErrln("Started the rotation. Check it with:", cli.CommandLine(c, "rotation why "+advice.Quote(cli.Printable(p.Path))))
	}
	return nil
}
