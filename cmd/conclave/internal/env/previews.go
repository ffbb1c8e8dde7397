package env

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
)

// writingPreviews adds --preview and --ttl to a command that has all its other flags.
func writingPreviews(c *cobra.Command) *cobra.Command {
	project.AddPreviewFlag(c).Flags().Var(new(cli.Duration), "ttl", "`duration` until the preview expires, at most 30d (default 7d)")
	for _, other := range []string{"local", "ref", "from", "file", "propose", "sensitivity"} {
		if c.Flags().Lookup(other) != nil {
			c.MarkFlagsMutuallyExclusive("preview", other)
		}
	}
	c.PreRunE = func(c *cobra.Command, _ []string) error {
		if c.Flags().Changed("ttl") && (!c.Flags().Changed("preview") || previewTTL(c) < time.Second) {
			return cli.Usagef("--ttl needs --preview NAME, and a duration from 1s to 30d")
		}
		return nil
	}
	return c
}

func previewTTL(c *cobra.Command) time.Duration {
	return time.Duration(*c.Flags().Lookup("ttl").Value.(*cli.Duration))
}

func (t *target) previewRoute() string { return t.route() + "/previews/" + t.Preview }

func (t *target) sendPreview(change *conclavev1.ChangeVariablesRequest, dry bool) (*conclavev1.PreviewChanges, error) {
	in := &conclavev1.ChangePreviewRequest{Set: change.Set, Unset: change.Unset, TtlSeconds: uint64(previewTTL(t.c) / time.Second), DryRun: dry}
	return cli.CallRoute(t.c, "write", t.previewRoute(), in, new(conclavev1.PreviewChanges))
}

func (t *target) changePreview(change *conclavev1.ChangeVariablesRequest) error {
	out, err := t.sendPreview(change, t.dryRun())
	if err != nil {
		return err
	}
	for _, note := range out.Changes.Notes {
		cli.Warn(t.c, note)
	}
	text := fmt.Sprintf("%s: %s. It expires at %s.", t, changeview.Summary(out.Changes), cli.FormatTime(out.Preview.Expires.AsTime()))
	if t.dryRun() {
		text = fmt.Sprintf("Dry run for %s: %s.", t, changeview.Summary(out.Changes))
	} else if out.Created {
		text = "Created " + text
	}
	return cli.ShowMessage(t.c, out, cli.Line(text))
}

func previewsCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "previews", Short: "List or remove the previews of an environment", Args: cli.Positional(),
		Long: `List or remove the previews of an environment.

A preview overrides some variables, such as for a pull request, and inherits the
others. "env set --preview" or "env import --preview" creates it. It expires
seven days after the last write.`,
		Example: "  conclave env previews --env staging\n  conclave env previews --env staging --remove pr-42",
	}
	var removed project.Name
	c.Flags().Var(&removed, "remove", "permanently remove the preview with this `name`")
	return onEachTarget(c, project.ToRead, func(t *target, _ []string) error {
		if t.Preview = string(removed); removed != "" {
			if err := project.CheckPreview(t.Preview); err != nil {
				return err
			}
			if _, err := cli.CallRoute(c, "delete", t.previewRoute(), new(conclavev1.Nothing), new(conclavev1.Nothing)); err != nil {
				return err
			}
			return cli.Show(c, map[string]string{"removed": t.Preview}, cli.Linef("Removed %s. Running programs keep their values.", t))
		}
		if len(t.all) > 1 {
			t.announce()
		}
		out, err := t.cluster.Previews(c.Context(), t.Service, t.Environment)
		if err != nil {
			return err
		}
		table := cli.NewTable("NAME", "EXPIRES", "CHANGED BY", "OVERRIDES")
		for _, p := range out.Previews {
			table.Add(p.Name, cli.FormatTime(p.Expires.AsTime()), p.ChangedBy, join(p.Variables))
		}
		if out.Hidden > 0 {
			cli.Warn(c, "the list omits "+cli.Plural(int(out.Hidden), "preview")+" that you cannot read")
		}
		return cli.ShowMessage(c, out, table.Or(cli.Advicef(c, "No previews to list in %s. Create one with `%s`.", t, t.suggest().Command("env set VARIABLE --preview NAME"))))
	})
}
