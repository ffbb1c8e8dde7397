package env

import (
	"cmp"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/reference"
)

type listed struct {
	Name         string           `json:"name"`
	Value        *string          `json:"value,omitempty"`
	Reference    bool             `json:"reference"`
	Override     bool             `json:"override"`
	Kind         string           `json:"kind,omitempty"`
	Oldest       time.Time        `json:"oldest,omitzero"`
	Status       string           `json:"status,omitempty"`
	Problem      string           `json:"problem,omitempty"`
	Note         string           `json:"note,omitempty"`
	File         bool             `json:"file,omitempty"`
	From         string           `json:"from,omitempty"`
	Set          string           `json:"set,omitempty"`
	Overrides    string           `json:"overrides,omitempty"`
	Origin       reference.Origin `json:"origin,omitempty"`
	changed, age string
}

func listCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "list", Short: "List variables with their kind, age and status", Args: cli.Positional(),
		Long: `List variables with their kind, age and status, but without their values.

The status is leaked, broken, not-checked, rotation-failed, rotation-postponed,
unproven, expired, overdue or due. Kind, age and status are shown only if you can
read the environment.`,
		Example: "  conclave env list\n  conclave env list --env prod --show",
	}
	show := c.Flags().Bool("show", false, "also print the values, and the text of references")
	return onEachTarget(c, project.ToRead, func(t *target, _ []string) error {
		t.announce()
		for _, set := range t.view().Sets {
			c.PrintErrln("conclave: includes", cli.Printable(set.Name))
		}
		all, err := t.list(*show)
		if err != nil {
			return err
		}
		for _, v := range all {
			if v.Problem != "" {
				cli.Warn(c, v.Problem)
			}
		}
		none := cli.Advicef(c, "No variables yet. Add some with `%s` or `%s`.", t.suggest().Command("env set NAME"), t.suggest().Command("env import FILE"))
		return cli.Show(c, all, listTable(all).Or(none))
	})
}

// listTable keeps the positions of the first four columns for scripts.
func listTable(all []listed) cli.Table {
	forPeople := cli.NewTable("NAME", "VALUE", "KIND", "AGE", "STATUS", "NOTE")
	forScripts := cli.NewTable("NAME", "VALUE", "CHANGED", "NOTE", "KIND", "AGE", "STATUS")
	for _, v := range all {
		value, note := *cmp.Or(v.Value, new("")), v.Note
		if v.File {
			note = strings.TrimSuffix("file; "+note, "; ")
		}
		if v.Override {
			note = strings.TrimSuffix("your override; "+note, "; ")
		} else if v.Set != "" {
			note = strings.TrimSuffix("from "+v.Set+"; "+note, "; ")
		} else if v.From != "" {
			note = strings.TrimSuffix("from "+v.From+"; "+note, "; ")
		} else if v.Reference {
			note = strings.TrimSuffix("reference; "+note, "; ")
		}
		if v.Overrides != "" {
			note = strings.TrimSuffix("overrides "+v.Overrides+"; "+note, "; ")
		}
		forPeople.Add(v.Name, value, v.Kind, v.age, v.Status, note)
		forScripts.Add(v.Name, value, v.changed, note, v.Kind, v.age, v.Status)
	}
	if term.IsTerminal(int(os.Stdout.Fd())) {
		return forPeople
	}
	return forScripts
}

// assessed returns the description of the environment, with statuses if the caller can learn them.
func (t *target) assessed() *conclavev1.ServiceEnvironment {
	if len(t.stored.Variables) == 0 {
		return t.stored
	}
	if !t.stored.Readable {
		t.c.PrintErrln("conclave: kind, age and status are not shown, because you cannot read the values")
		return t.stored
	}
	e, err := cli.CallRoute(t.c, "read", t.route(), new(conclavev1.Nothing), new(conclavev1.ServiceEnvironment))
	if err != nil {
		cli.Warn(t.c, "kind, age and status are not shown: "+err.Error())
		return t.stored
	}
	t.warnOfRollout(e.Rollout)
	return e
}

// describeRow takes nil for a variable that is not stored.
func describeRow(name string, v *conclavev1.VariableInfo) listed {
	l := listed{Name: name, Reference: v.GetReference(), Kind: v.GetKind(), Status: v.GetStatus(), Problem: v.GetProblem(), Note: v.GetNote(), From: v.GetFrom(), age: daysSince(v.GetOldest())}
	if v.GetChanged() != nil && !v.Reference {
		l.changed = cli.FormatTime(v.Changed.AsTime())
	}
	if v.GetOldest() != nil {
		l.Oldest = v.Oldest.AsTime()
	}
	return l
}

// list returns a row for each variable, and for each set that cannot be included.
func (t *target) list(withValues bool) ([]listed, error) {
	stored := t.assessed()
	overrides, err := t.Overrides()
	if err != nil {
		return nil, err
	}
	e, err := t.layers(stored, overrides, withValues)
	if err != nil {
		return nil, err
	}
	all, infos := []listed{}, map[string]*conclavev1.VariableInfo{}
	for _, v := range stored.Variables {
		infos[v.Name] = v
		if v.GetInclusion() && v.Status != nil {
			all = append(all, describeRow(v.Name, v))
		}
	}
	for _, x := range e.Entries {
		l := describeRow(x.Name, infos[x.Name])
		switch x.Origin {
		case reference.FromPreview:
			l = listed{Name: x.Name, Note: "from the preview"}
		case reference.FromOverride:
			l.Override, l.Reference, l.changed = true, false, ""
		}
		l.Origin, l.Set, l.Overrides, l.File = x.Origin, x.Set(), x.HiddenSet(), x.File
		if l.Override { // as released
			l.Set = infos[x.Name].GetSet()
		}
		if withValues && x.Reference != nil {
			l.Value, l.Reference = new(reference.Text(x.Reference)), true
		} else if withValues {
			l.Value, l.Reference = &x.Text, false
		}
		all = append(all, l)
	}
	return all, nil
}

// layers reads values only on request, because that is audited and needs more access.
func (t *target) layers(stored *conclavev1.ServiceEnvironment, overrides map[string]string, withValues bool) (*reference.Environment, error) {
	switch {
	case withValues:
		return t.read(overrides)
	case t.stored.Unknown != "":
		return nil, fmt.Errorf("cannot list %s: %s", t, t.stored.Unknown)
	case t.Preview == "":
		return reference.Described(stored, nil, overrides), nil
	}
	p, err := t.FindPreview(t.c.Context(), t.cluster)
	return reference.Described(stored, p.GetVariables(), overrides), err
}

func getCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "get NAME...", Short: "Print the value that a variable has for you", Args: cli.Positional("NAME..."),
		Long: `Print the value that a variable has for you. References are resolved, and your
overrides apply. Several values are printed on separate lines. A name with a *
prints a table of the variables that it matches.`,
		Example: "  conclave env get STRIPE_KEY\n  conclave env get DATABASE_URL --env prod",
	}
	c.Flags().Bool("plain", true, "accepted for scripts written for other tools")
	cli.Must(c.Flags().MarkHidden("plain"))
	return onTarget(c, project.ToRead, (*target).get)
}

func (t *target) get(names []string) error {
	t.announce()
	e, err := t.readOwn()
	if err != nil {
		return err
	}
	names, hasPattern, err := expand(names, e.Names())
	if err != nil {
		return fmt.Errorf("%s: %w", t, err)
	}
	wanted, lines, table := map[string]string{}, []string{}, cli.NewTable("NAME", "VALUE")
	for _, name := range names {
		if e.Entry(name) == nil {
			return fmt.Errorf("%s has no variable %q; see `%s`", t, name, t.Scope().Command("env list"))
		}
		v := e.Resolve(e.Entry(name))
		if v.Err != nil {
			return v.Err
		}
		wanted[name], lines = v.Value, append(lines, v.Value)
		table.Add(name, v.Value)
	}
	if hasPattern {
		return cli.Show(t.c, wanted, table)
	}
	if cli.Format(t.c) == "table" && len(lines) == 1 {
		return cli.WriteValue(t.c, []byte(lines[0]))
	}
	return cli.Show(t.c, wanted, cli.Line(strings.Join(lines, "\n")))
}
