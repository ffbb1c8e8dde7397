package env

import (
	"cmp"
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

func historyCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "history [NAME]", Short: "Show who changed which variables", Args: cli.Positional("[NAME]"),
		Example: "  conclave env history\n  conclave env history STRIPE_KEY --env prod",
	}
	return onEachTarget(c, project.ToRead, func(t *target, args []string) error {
		t.announce()
		name := strings.Join(args, "")
		in := &conclavev1.VariableHistoryRequest{Variable: name, Describe: term.IsTerminal(int(os.Stdout.Fd())) && cli.Format(c) != "json" && cli.Format(c) != "yaml"}
		history, err := cli.CallRoute(c, "read", path.Join("sys/variables", t.Service, t.Environment, "history"), in, new(conclavev1.VariableHistory))
		if err != nil {
			return err
		}
		history.Versions = slices.DeleteFunc(history.Versions, func(v *conclavev1.VariableChanges) bool {
			return len(args) > 0 && len(v.Notes) == 0 && !slices.Contains(slices.Concat(v.Added, v.Changed, v.Removed), args[0])
		})
		if history.Incomplete != nil {
			c.PrintErrln("conclave:", *history.Incomplete)
		}
		if slices.ContainsFunc(t.stored.Variables, func(v *conclavev1.VariableInfo) bool { return v.Name == name && v.Reference }) {
			c.PrintErrf("conclave: %s is a reference; changes of its targets are not shown\n", cli.Printable(name))
		}
		if len(history.Versions) > 0 && history.Versions[0].View != nil {
			return cli.ShowMessage(c, history, historyViews(history.Versions, name))
		}
		return cli.ShowMessage(c, history, historyTable(history.Versions, name).Or(cli.Line("No changes found.")))
	})
}

const valueGone = " (the value is deleted or no longer retained)"

// attribution omits rollbacks without a view, because scripts parse those rows.
func attribution(v *conclavev1.VariableChanges) (text string) {
	if v.View != nil && v.RestoredVersion != nil && len(v.Notes) == 0 {
		text = fmt.Sprintf(", restored from version %d", *v.RestoredVersion)
	}
	if v.ProposedBy != nil {
		text += ", proposed by " + *v.ProposedBy
	}
	return text
}

func historyViews(versions []*conclavev1.VariableChanges, name string) (all cli.Sections) {
	for _, v := range versions {
		title := fmt.Sprintf("Version %d, %s, by %s%s", v.Version, cli.FormatTime(v.Created.AsTime()), cmp.Or(v.CreatedBy, "an unknown writer"), attribution(v))
		if name != "" && v.ValueVersion == nil && !slices.Contains(v.Removed, name) {
			title += valueGone
		}
		all = append(all, cli.Line(strings.TrimSpace(cli.Printable(title)+"\n"+changeview.Text(v))))
	}
	return all
}

// historyTable shows the changes of one variable, or of all for "".
func historyTable(versions []*conclavev1.VariableChanges, name string) cli.Table {
	only := func(names []string) []string {
		return slices.DeleteFunc(slices.Clone(names), func(other string) bool { return name != "" && other != name })
	}
	table := cli.NewTable("VERSION", "CREATED", "CREATED BY", "CHANGES")
	for _, v := range versions {
		text := changeview.Summary(&conclavev1.VariableChanges{Added: only(v.Added), Changed: only(v.Changed), Removed: only(v.Removed)})
		if name != "" && v.ValueVersion == nil && !slices.Contains(v.Removed, name) {
			text += valueGone
		}
		table.Add(cli.FormatNonZero(v.Version), cli.FormatTime(v.Created.AsTime()), v.CreatedBy, cmp.Or(join(v.Notes), text)+attribution(v))
	}
	return table
}

var versionArgument = lazyregexp.New(`^(v?[0-9]+)?$`)

func rollbackCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "rollback [NAME|VERSION]", Short: "Restore one variable, or all variables of a version", Args: cli.Positional("[NAME|VERSION]"),
		Long: `Restore one variable, or all variables of a version.

With a name, only that variable gets its previous value, or its value in
--version. A restored value keeps its original age and leak mark.`,
		Example: "  conclave env rollback STRIPE_KEY\n  conclave env rollback STRIPE_KEY --version 3\n  conclave env rollback 3 --env prod",
	}
	version := c.Flags().Uint32("version", 0, "`version` to restore (default: the previous one)")
	c.Flags().Bool("dry-run", false, "name the changes without making them")
	return writingTarget(cli.WithYes(c), func(t *target, args []string) error {
		if len(args) > 0 && !versionArgument.MatchString(args[0]) {
			if c.Flags().Changed("version") && *version == 0 {
				return cli.Usagef("versions begin at 1; see `%s`", t.suggest().Command("env history"))
			}
			return t.confirmChange(&conclavev1.ChangeVariablesRequest{Restore: args[0], RestoreVersion: *version}, always)
		}
		if len(args) > 0 && (c.Flags().Changed("version") || c.Flags().Set("version", strings.TrimPrefix(args[0], "v")) != nil) {
			return cli.Usagef("specify one version number from `%s`, or the name of a variable", t.suggest().Command("env history"))
		}
		if !c.Flags().Changed("version") {
			*version = max(t.stored.Version, 1) - 1
		}
		if *version == 0 {
			return fmt.Errorf("cannot roll back %s: %s", t, cmp.Or(t.stored.Unknown, "there is no such earlier version; see `"+t.suggest().Command("env history")+"`"))
		}
		return t.confirmChange(&conclavev1.ChangeVariablesRequest{Rollback: *version}, always)
	})
}
