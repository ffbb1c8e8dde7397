package env

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func diffCommand() *cobra.Command {
	c := &cobra.Command{
		Use: "diff [ENV]...", Short: "Show which variables are missing or differ between environments", Args: cli.Positional("[ENV]..."),
		Long: `Show which variables are missing or differ between environments.

Without arguments, all environments are compared. A single one is compared with
dev, or with --env. Values are never printed, and are compared only where you
can read them. References are compared by their text. Overrides are ignored.`,
		Example: "  conclave env diff dev prod\n  conclave env diff", RunE: diff,
	}
	project.AddPluralFlags(c)
	return c
}

func diff(c *cobra.Command, names []string) error {
	t, err := connect(c, project.ToRead)
	if err != nil {
		return err
	}
	for _, name := range project.FlagEnvironments(c) {
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	switch len(names) {
	case 0:
		service, err := t.cluster.Service(c.Context(), t.Service)
		if err != nil {
			return err
		}
		names = project.Environments(service)
	case 1:
		names = []string{"dev", names[0]}
	}
	if names = slices.Compact(names); len(names) < 2 {
		return cli.Usagef("name two different environments, as in `%s`", advice.Command("env diff dev prod --service %s", t.Service))
	}
	service, err := t.cluster.Service(c.Context(), t.Service, names...)
	if err != nil {
		return err
	}
	environments := make([]*conclavev1.ServiceEnvironment, len(names))
	for i, name := range names {
		if environments[i], err = project.Environment(c.Context(), t.cluster, service, name); err != nil {
			return err
		}
	}
	c.PrintErrf("conclave: %s (%s)\n", t.Service, join(names))
	result := compare(environments)
	return cli.Show(c, result, result)
}

type difference struct {
	Name      string   `json:"name"`
	Missing   []string `json:"missing"`
	Different bool     `json:"different"`
	// Roles has "ROLE in ENVIRONMENT" for a variable that comes from a role.
	Roles []string `json:"roles,omitempty"`
}

type comparison struct {
	Differences []difference `json:"differences"`
	NotCompared []string     `json:"not_compared"`
}

func compare(environments []*conclavev1.ServiceEnvironment) comparison {
	out := comparison{[]difference{}, []string{}}
	var known []string
	present, values, roles := map[string][]string{}, map[string][]string{}, map[string][]string{}
	for _, e := range environments {
		if e.Unknown != "" {
			out.NotCompared = append(out.NotCompared, "the names and values in "+e.Name+": "+e.Unknown)
			continue
		}
		if known = append(known, e.Name); !e.Readable && len(e.Variables) > 0 {
			out.NotCompared = append(out.NotCompared, "the values in "+e.Name+", which you cannot read")
		}
		view := reference.Described(e, nil, nil)
		if e.Readable && slices.ContainsFunc(view.Entries, func(x *reference.Entry) bool { return x.Set() != "" && x.Info.SameAs == "" }) {
			out.NotCompared = append(out.NotCompared, "some values that "+e.Name+" gets from shared sets; compare the sets with --service")
		}
		for _, set := range view.Sets {
			present[set.Name] = append(present[set.Name], e.Name)
		}
		for _, x := range view.Entries {
			v := x.Info
			if v.From != nil {
				roles[v.Name] = append(roles[v.Name], *v.From+" in "+e.Name)
			}
			if present[v.Name] = append(present[v.Name], e.Name); v.SameAs != "" {
				values[v.Name] = append(values[v.Name], v.SameAs)
			}
		}
	}
	for _, name := range namesOf(present) {
		missing := slices.DeleteFunc(slices.Clone(known), func(e string) bool { return slices.Contains(present[name], e) })
		if different := len(slices.Compact(values[name])) > 1; different || len(missing) > 0 {
			out.Differences = append(out.Differences, difference{name, missing, different, roles[name]})
		}
	}
	return out
}

func (c comparison) String() string {
	var b strings.Builder
	width := 0
	for _, d := range c.Differences {
		width = max(width, len(d.Name))
	}
	for _, d := range c.Differences {
		var facts []string
		if d.Different {
			facts = append(facts, "different")
		}
		if len(d.Missing) > 0 {
			facts = append(facts, "missing in "+join(d.Missing))
		}
		if len(d.Roles) > 0 {
			facts = append(facts, "from "+join(d.Roles))
		}
		fmt.Fprintf(&b, "%-*s  %s\n", width, cli.Printable(d.Name), strings.Join(facts, "; "))
	}
	if len(c.Differences)+len(c.NotCompared) == 0 {
		b.WriteString("No differences.\n")
	} else if len(c.Differences) == 0 {
		b.WriteString("No differences among what could be compared.\n")
	}
	for _, what := range c.NotCompared {
		fmt.Fprintf(&b, "Not compared: %s.\n", cli.Printable(what))
	}
	return b.String()
}
