package env

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/changeview"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// plural lets --env repeat.
func plural(c *cobra.Command) *cobra.Command {
	project.AddPluralFlags(c)
	return c
}

// onEachTarget is onTarget for a command that treats several environments independently.
func onEachTarget(c *cobra.Command, use project.Use, run runner) *cobra.Command {
	return onTarget(plural(c), use, func(t *target, args []string) error {
		return t.forEach(func(each *target) error { return run(each, args) })
	})
}

// forEach continues after a failure, and names the environments that have failed. With several
// environments, JSON and YAML output is one object by environment.
func (t *target) forEach(run func(*target) error) error {
	if len(t.all) == 1 {
		return run(t)
	}
	results, format, out := map[string]json.RawMessage{}, cli.Format(t.c), t.c.OutOrStdout()
	var succeeded []string
	var failures []error
	for _, each := range t.all {
		var result bytes.Buffer
		if format != "table" {
			t.c.SetOut(&result)
			cli.Must(t.c.Flags().Set("output", "json"))
		}
		if err := run(each); err != nil {
			failures = append(failures, fmt.Errorf("%s: %s", each, err))
		} else {
			succeeded = append(succeeded, each.Environment)
		}
		if result.Len() > 0 {
			results[each.Environment] = result.Bytes()
		}
	}
	t.c.SetOut(out)
	cli.Must(t.c.Flags().Set("output", format))
	if err := cli.Show(t.c, results, cli.Sections{}); err != nil || failures == nil {
		return err
	}
	if succeeded != nil {
		failures = append(failures, errors.New("the command succeeded only in "+join(succeeded)))
	}
	return errors.Join(failures...)
}

// expand replaces each name that has a * with the existing names that it matches. An existing name
// stands for itself.
func expand(names, existing []string) (all []string, hasPattern bool, err error) {
	for _, name := range names {
		matches := []string{name}
		if strings.Contains(name, "*") && !slices.Contains(existing, name) {
			hasPattern = true
			if matches, err = dotenv.Select(existing, matches); err != nil {
				return nil, true, err
			}
			matches = slices.DeleteFunc(matches, func(match string) bool { return slices.Contains(all, match) })
		}
		all = append(all, matches...)
	}
	return all, hasPattern, nil
}

// changeEach makes a change in each selected environment. If it names several, or has a pattern,
// all plans come first, so that one failing plan changes nothing.
func (t *target) changeEach(in *conclavev1.ChangeVariablesRequest, assess assessor, single func(*target, *conclavev1.ChangeVariablesRequest) error) error {
	hasPattern := slices.ContainsFunc(in.Unset, func(name string) bool { return strings.Contains(name, "*") && t.view().Entry(name) == nil })
	if len(t.all) == 1 && !hasPattern {
		return single(t, in)
	}
	requests, required := map[*target]*conclavev1.ChangeVariablesRequest{}, hasPattern
	var text strings.Builder
	for _, each := range t.all {
		request := proto.CloneOf(in)
		plan, err := each.planOne(request)
		if err != nil {
			return fmt.Errorf("nothing was changed, because of %s: %w", each, err)
		}
		requests[each], request.Grant = request, len(plan.Granted) > 0
		if len(plan.Added)+len(plan.Changed)+len(plan.Removed) > 0 && !t.dryRun() {
			required = assess(each, plan) || required
		}
		required = required || request.Grant
		each.address(plan)
		fmt.Fprintf(&text, "Changes to %s:\n%s", each, changeview.Text(plan))
	}
	if required && !t.dryRun() {
		if err := cli.Confirm(t.c, "%sApply?", &text); err != nil {
			return err
		}
	}
	return t.forEach(func(each *target) error {
		switch {
		case each.Preview != "":
			return each.changePreview(requests[each])
		case t.c.Flags().Changed("propose"):
			return each.propose(requests[each])
		}
		return each.write(requests[each])
	})
}

// planOne expands the patterns of a request, and ties it to the version that it was planned for.
func (t *target) planOne(in *conclavev1.ChangeVariablesRequest) (plan *conclavev1.VariableChanges, err error) {
	existing := t.view().From(reference.FromService)
	if t.Preview != "" && len(in.Unset) > 0 {
		p, err := t.FindPreview(t.c.Context(), t.cluster)
		if err != nil {
			return nil, err
		}
		existing = p.Variables
	}
	if in.Unset, _, err = expand(in.Unset, existing); err != nil {
		return nil, err
	}
	switch {
	case t.Preview != "":
		out, err := t.sendPreview(in, true)
		return out.GetChanges(), err
	case t.c.Flags().Changed("propose"):
		out, err := t.sendProposal(in, true)
		return out.GetChanges(), err
	}
	if plan, err = t.plan(in); err == nil {
		in.BaseVersion = &plan.Version
	}
	return plan, err
}
