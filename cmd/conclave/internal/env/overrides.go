package env

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/cmd/conclave/internal/cli"
	"github.com/conclave-secrets/conclave/internal/dotenv"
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
