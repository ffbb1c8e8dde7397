package env

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// changeFlags adds the flags of a command that can create the secret.
func changeFlags(c *cobra.Command) {
	c.Flags().Bool("dry-run", false, "name the changes without making them")
	c.Flags().String("sensitivity", "", "sensitivity `label` for the first write, if the mount requires one")
}

func (t *target) dryRun() bool {
	dry, _ := t.c.Flags().GetBool("dry-run")
	return dry
}

func (t *target) send(in *conclavev1.ChangeVariablesRequest, dry bool) (*conclavev1.VariableChanges, error) {
	in.DryRun = dry
	in.Sensitivity, _ = t.c.Flags().GetString("sensitivity")
	out, err := t.cluster.ChangeVariables(t.c.Context(), t.Service, t.Environment, in)
	if err != nil && slices.Contains(client.MissingLabels(err), "sensitivity") {
		err = fmt.Errorf("%w; add --sensitivity", err)
	}
	if errors.Is(err, client.ErrDenied) && t.stored.GetProposable() && t.c.Flag("propose") != nil {
		err = fmt.Errorf("%w; to ask for this change, add --propose REASON", err)
	}
	return out, err
}

// plan does a dry run, with a view if a person will read it.
func (t *target) plan(in *conclavev1.ChangeVariablesRequest) (*conclavev1.VariableChanges, error) {
	yes, _ := t.c.Flags().GetBool("yes")
	in.Describe = !yes || t.dryRun() || t.c.Flags().Changed("request-approval") // an approval covers one input
	plan, err := t.send(in, true)
	in.Describe = false
	return plan, err
}

// mayPlan is false if an additional dry run could need an approval of its own.
func (t *target) mayPlan() bool {
	return t.stored.Readable && !t.c.Flags().Changed("request-approval")
}

func (t *target) showsView() bool { return cli.Interactive() && t.mayPlan() }

func hasRisk(plan *conclavev1.VariableChanges) bool {
	return changeview.Warns(plan, "empty", "replaces-reference", "leaked", "broken")
}

// change makes a change that needs confirmation only if it is risky.
func (t *target) change(in *conclavev1.ChangeVariablesRequest) error {
	isRisky := func(_ *target, plan *conclavev1.VariableChanges) bool {
		isImport := in.KeepReferences
		return isImport && len(plan.Changed) > 0 || hasRisk(plan)
	}
	return t.changeEach(in, isRisky, func(t *target, in *conclavev1.ChangeVariablesRequest) error {
		if t.Preview != "" {
			return t.changePreview(in)
		}
		needsPlan := t.showsView() || t.mayPlan() && !cli.HasYes(t.c)
		if !needsPlan && !t.c.Flags().Changed("propose") {
			return t.write(in)
		}
		return t.confirmOne(in, isRisky)
	})
}

// assessor reports whether a planned change needs confirmation.
type assessor func(*target, *conclavev1.VariableChanges) bool

func always(*target, *conclavev1.VariableChanges) bool { return true }

// confirmChange shows a change, and asks before it makes one that is risky or grants access.
func (t *target) confirmChange(in *conclavev1.ChangeVariablesRequest, assess assessor) error {
	return t.changeEach(in, assess, func(t *target, in *conclavev1.ChangeVariablesRequest) error { return t.confirmOne(in, assess) })
}

func (t *target) confirmOne(in *conclavev1.ChangeVariablesRequest, assess assessor) error {
	if t.c.Flags().Changed("propose") {
		return t.propose(in)
	}
	if t.dryRun() && !t.showsView() {
		return t.write(in)
	}
	plan, err := t.plan(in)
	if err != nil {
		return err
	}
	in.Grant, in.RestoreVersion = len(plan.Granted) > 0, plan.GetValueVersion()
	changes := len(plan.Added)+len(plan.Changed)+len(plan.Removed) > 0
	isRisky := changes && !t.dryRun() && assess(t, plan)
	t.address(plan)
	if isRisky || in.Grant && !t.dryRun() {
		in.BaseVersion = &plan.Version // the answer applies only to the version that was shown
		err = cli.Confirm(t.c, "Changes to %s:\n%sApply?", t, changeview.Text(plan))
	} else {
		if !changes { // or a teammate's edit would be undone without a question
			in.BaseVersion = &plan.Version
		}
		plan.Notes = nil // the result has the notes
		if plan.View != nil && cli.Interactive() {
			t.c.PrintErr(changeview.Text(plan))
		}
	}
	if err != nil {
		return err
	}
	return t.write(in)
}

// address prepares the notes of a plan, which a view prints beside values.
func (t *target) address(plan *conclavev1.VariableChanges) {
	for i, note := range plan.Notes {
		plan.Notes[i] = cli.Addressed(t.c, note)
	}
}

// write makes a change, and with --wait follows its rollout.
func (t *target) write(in *conclavev1.ChangeVariablesRequest) error {
	wait, _ := t.c.Flags().GetBool("wait")
	var before *conclavev1.Rollout
	if wait { // a server without rollouts must not get the change
		var err error
		if before, err = t.app().Rollout(t.c.Context()); err != nil && !isOutage(err) {
			return err
		}
	}
	change, err := t.store(in)
	if err != nil || !wait {
		return err
	}
	// An earlier stop of another secret says nothing about a new version of the variables.
	ignoresStop := before.GetState() == turn.Stopped && change.Version > before.Version
	r, err := t.awaitRollout(ignoresStop)
	if err != nil {
		return err
	}
	out := t.c.OutOrStdout()
	if format := cli.Format(t.c); format == "json" || format == "yaml" { // standard output has the change
		out = t.c.ErrOrStderr()
	}
	fmt.Fprintln(out, t.rolloutText(r))
	return cmp.Or(t.checkStillStored(change, r), exitCodeOf(stateOf(r, ignoresStop)))
}

// store makes a change, and names what it did.
func (t *target) store(in *conclavev1.ChangeVariablesRequest) (*conclavev1.VariableChanges, error) {
	out, err := t.send(in, t.dryRun())
	if err != nil {
		return nil, err
	}
	return out, t.showChange(in, out)
}

func (t *target) showChange(in *conclavev1.ChangeVariablesRequest, out *conclavev1.VariableChanges) error {
	if yes, _ := t.c.Flags().GetBool("yes"); yes || !t.showsView() { // otherwise the view had them
		t.c.PrintErr(changeview.Roles(out.Roles))
	}
	for _, note := range out.Notes {
		cli.Warn(t.c, note)
	}
	overrides, _ := t.Overrides() // the change is made, and readers report a damaged file
	isRename := len(in.Set) == 1 && in.Set[0].Renames != nil
	if isRename {
		delete(overrides, in.Set[0].GetRenames())
		if err := t.moveOverrides(in.Set[0].GetRenames(), in.Set[0].Name); err != nil {
			return err
		}
	}
	for _, name := range slices.Concat(out.Added, out.Changed, out.Removed) {
		if _, ok := overrides[name]; ok {
			cli.Warn(t.c, "your override of "+name+" still applies; remove it with `"+t.suggest().Command("env unset --local %s", name)+"`")
		}
	}
	for _, name := range out.Added {
		if !reference.IsSetName(name) && !slices.Contains(dotenv.Names(nil, name, false), name) {
			cli.Warn(t.c, "`conclave run` exports "+name+" in uppercase unless you pass --keep-case")
		}
	}
	if n := out.GetAddedCredentials(); n > 0 && !t.dryRun() {
		defer t.c.PrintErr(cli.Advicef(t.c, "Hidden as credentials: %s. To show a setting among them, an admin runs `%s`.",
			cli.Plural(n, "new value"), t.suggest().Command("env annotate NAME... --setting")))
	}
	if t.summary != nil {
		return cli.ShowMessage(t.c, out, cli.Line(t.summary(out)))
	}
	text := changeview.Summary(out)
	if isRename {
		text = "renamed " + join([]string{in.Set[0].GetRenames()}) + " to " + in.Set[0].Name
		if len(out.Changed) > 0 {
			text += ", also in " + join(out.Changed)
		}
	}
	if in.Rollback != 0 {
		text = fmt.Sprintf("restored version %d; %s", in.Rollback, text)
	}
	if in.Restore != "" {
		text = fmt.Sprintf("restored the value of version %d; %s", out.GetValueVersion(), text)
	}
	if t.dryRun() {
		return cli.ShowMessage(t.c, out, cli.Linef("Dry run for %s: %s.", t, text))
	}
	return cli.ShowMessage(t.c, out, cli.Linef("%s: %s.", t, text))
}
