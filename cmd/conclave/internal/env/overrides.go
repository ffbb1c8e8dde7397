package env

import (
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/cmd/conclave/internal/project"
	"github.com/conclave-secrets/conclave/internal/advice"
	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/reference"
)

func (t *target) override(values map[string]string) error {
	overrides, err := t.Overrides()
	if err != nil {
		return err
	}
	for _, name := range namesOf(values) {
		if overrides[name] = values[name]; strings.ContainsRune(values[name], 0) {
			return fmt.Errorf("%s contains a NUL character, which no environment variable can hold; encode the value, such as with base64", name)
		}
		for _, v := range t.stored.Variables {
			if v.Name != name && strings.EqualFold(v.Name, name) {
				return fmt.Errorf("%s spells %s as %s; use that name", t, name, v.Name)
			}
		}
	}
	if err := dotenv.CheckNames(namesOf(overrides)); err != nil {
		return err
	}
	if err := t.SaveOverrides(overrides); err != nil {
		return err
	}
	file, _ := t.OverridesFile()
	t.c.PrintErrln("Overrides are stored in plaintext in " + file + ".")
	return cli.Show(t.c, map[string]any{"overridden": namesOf(values)}, cli.Linef("%s: set %s only for you.", t, join(namesOf(values))))
}

func (t *target) removeOverrides(names []string) error {
	overrides, err := t.Overrides()
	if err != nil {
		return err
	}
	names, hasPattern, err := expand(names, namesOf(overrides))
	if err == nil && hasPattern {
		err = cli.Confirm(t.c, "Remove your overrides of %s in %s?", join(names), t)
	}
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, ok := overrides[name]; !ok {
			return fmt.Errorf("you have no override of %q in %s; see `%s`", name, t, t.suggest().Command("env list"))
		}
	}
	maps.DeleteFunc(overrides, func(name, _ string) bool { return slices.Contains(names, name) })
	if err := t.SaveOverrides(overrides); err != nil {
		return err
	}
	return cli.Show(t.c, map[string]any{"removed": names}, cli.Linef("%s: removed your override of %s.", t, join(names)))
}

// overriding returns the services in which the user overrides a variable of the target. For a
// shared set, those are the services that get the variable from it.
func (t *target) overriding(name string) (all []project.Selection, err error) {
	services := []string{t.Service}
	if t.stored.GetShared() {
		listed, err := t.cluster.Services(t.c.Context(), "")
		if err != nil {
			return nil, err
		}
		services = nil
		for _, s := range listed {
			if s.Owner == path.Dir(t.Service) && slices.Contains(project.Environments(s), t.Environment) {
				services = append(services, s.Owner+"/"+s.Name)
			}
		}
	}
	s := t.Selection
	for _, s.Service = range services {
		overrides, err := s.Overrides()
		if err != nil {
			return nil, err
		}
		_, isOverridden := overrides[name]
		if isOverridden && s.Service != t.Service {
			stored, err := s.Describe(t.c.Context(), t.cluster)
			if err != nil {
				return nil, err
			}
			isOverridden = reference.Described(stored, nil, nil).Entry(name).Set() == t.Service
		}
		if isOverridden {
			all = append(all, s)
		}
	}
	return all, nil
}

// planOverrideMoves rejects a rename that an override cannot follow, and sets t.overridden.
func (t *target) planOverrideMoves(old, name string) (err error) {
	if t.overridden, err = t.overriding(old); err != nil {
		return err
	}
	for _, s := range t.overridden {
		overrides, err := s.Overrides()
		scope := advice.For(s.Service, s.Environment, "")
		switch other, hasBoth := overrides[name]; {
		case err != nil:
			return err
		case hasBoth && other != overrides[old]:
			return fmt.Errorf("nothing was changed, because you override both %s and %s in %s; first remove one, such as with `%s`", old, name, s, scope.Command("env unset --local %s", name))
		case !hasBoth && t.c.Flags().Changed("propose"):
			return fmt.Errorf("nothing was proposed, because your override of %s in %s would stop applying; first override %s too, with `%s`", old, s, name, scope.Command("env set --local %s", name))
		}
		delete(overrides, old)
		overrides[name] = ""
		if err := dotenv.CheckNames(namesOf(overrides)); err != nil {
			return err
		}
	}
	return nil
}

// moveOverrides follows a rename that is made.
func (t *target) moveOverrides(old, name string) error {
	for _, s := range t.overridden {
		if t.dryRun() {
			t.c.PrintErrf("Your override of %s in %s would be renamed too.\n", old, s)
			continue
		}
		overrides, err := s.Overrides()
		if value, exists := overrides[old]; exists {
			overrides[name] = value
			delete(overrides, old)
			err = s.SaveOverrides(overrides)
		}
		if err != nil {
			return fmt.Errorf("renamed %s to %s, but not your override in %s: %w; run `%s`", old, name, s, err, advice.For(s.Service, s.Environment, "").Command("env set --local %s", name))
		}
		t.c.PrintErrf("Renamed your override of %s in %s too. Teammates must rename their own.\n", old, s)
	}
	return nil
}
