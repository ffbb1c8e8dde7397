// Package envimport reads the files that a service can import its variables from. It is apart from
// dotenv, because the SDK must not link a YAML parser.
package envimport

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/lazyregexp"
	"github.com/conclave-secrets/conclave/internal/object"
)

// maxImport fits the 1,000 fields of a request, of which each variable takes two.
const maxImport = 490

var (
	errNoVariables = errors.New("the file contains no variables to import")
	errTooMany     = fmt.Errorf("the file has more than %d variables; split it, and import each part", maxImport)
)

// file is what a parser has found.
type file struct {
	// variables are in the file's order.
	variables []dotenv.Variable
	warnings  []string
	// skipped has a phrase for each value that cannot be imported.
	skipped []string
	// isDotenv says that the parser has handled references, because they depend on the quotes.
	isDotenv, isCompose bool
}

// Options say how a file is imported.
type Options struct {
	// Expand replaces the references in a .env file.
	Expand bool
	// ExpandValues names the variables of a JSON or YAML file whose references are replaced.
	ExpandValues []string
	// AllowIncomplete skips the values that cannot be imported, instead of rejecting the file.
	AllowIncomplete bool
}

// Import returns the variables that a service can take from a .env, shell, JSON or YAML file, and a
// warning for each one that is skipped or may not be what the file means.
func Import(text []byte, o Options) (values map[string]string, warnings []string, err error) {
	if advice := dotenv.Encrypted(text); advice != "" {
		return nil, nil, errors.New(advice)
	}
	f, err := parse(text, o.Expand)
	if err == nil {
		return f.check(o)
	}
	if f.isDotenv && !o.AllowIncomplete && !errors.Is(err, errTooMany) { // so that one edit fixes the file
		names, _ := dotenv.NamesIn(string(text)) // err has the invalid lines
		for _, name := range names[:min(len(names), maxImport)] {
			if dotenv.Steers(strings.ToUpper(name)) {
				f.skipped = append(f.skipped, steering(name))
			}
		}
		err = errors.Join(err, f.rejectSkipped())
	}
	return nil, nil, err
}

func steering(name string) string {
	return fmt.Sprintf("%s, which changes how programs run; set it where you start the program: %[1]s=... conclave run -- COMMAND", name)
}

func (f file) rejectSkipped() error {
	if f.skipped == nil {
		return nil
	}
	return fmt.Errorf("an import skips these values; remove them from the file, or add --allow-incomplete:\n%s", strings.Join(f.skipped, "\n"))
}

// check applies the rules that all formats share.
func (f file) check(o Options) (values map[string]string, warnings []string, err error) {
	unexpanded, err := f.expand(o.Expand, o.ExpandValues)
	if err != nil {
		return nil, nil, err
	}
	values, warnings = map[string]string{}, f.warnings
	for _, v := range f.variables {
		switch {
		case v.Value == "<hidden-by-infisical>":
			return nil, nil, fmt.Errorf("the export hides the value of %.80q; export as somebody who can read it", v.Name)
		case dotenv.Steers(strings.ToUpper(v.Name)):
			f.skipped = append(f.skipped, steering(v.Name))
			continue
		case escapedPEM.MatchString(v.Value):
			warnings = append(warnings, fmt.Sprintf(`%.80q has the text \n instead of line breaks; if your program needs line breaks, put the value in double quotes, or import a JSON export`, v.Name))
		}
		values[v.Name] = v.Value
	}
	if err := f.rejectSkipped(); err != nil && !o.AllowIncomplete {
		return nil, nil, err
	}
	for _, skipped := range f.skipped {
		warnings = append(warnings, "skipped "+skipped)
	}
	switch {
	case len(values) == 0:
		return values, warnings, errNoVariables
	case len(values) > maxImport:
		return nil, nil, errTooMany
	}
	if unexpanded = slices.DeleteFunc(unexpanded, func(name string) bool { return values[name] == "" }); len(unexpanded) > 0 {
		if f.isCompose {
			return nil, nil, fmt.Errorf("the file has a reference that Compose would replace in %s; write out the value, write $$ for a literal $, "+
				"or insert the values of earlier lines with --expand-value NAME", strings.Join(unexpanded, ", "))
		}
		warning := "what looks like a reference stays text in " + strings.Join(unexpanded, ", ") + "; only --ref creates a reference; see `conclave env set --help`"
		if !f.isDotenv {
			warning += ", and --expand-value NAME inserts the values of earlier lines"
		}
		warnings = append(warnings, warning)
	}
	return values, warnings, nil
}

// expand returns the variables in which a reference stays text.
func (f file) expand(expand bool, expandValues []string) (unexpanded []string, err error) {
	switch {
	case !f.isDotenv:
		return f.expandNamed(expand, expandValues)
	case len(expandValues) > 0:
		return nil, errors.New("--expand-value is for JSON and YAML; for a .env file, pass --expand, and put the values that must not change in single quotes")
	}
	for _, v := range f.variables {
		if strings.Contains(v.Value, "${") {
			unexpanded = append(unexpanded, v.Name)
		}
	}
	return unexpanded, nil
}

// expandNamed changes only the named values, because JSON and YAML have no quotes that tell a
// reference from a password such as x9$USER!k.
func (f file) expandNamed(expand bool, names []string) (unexpanded []string, err error) {
	for _, name := range names {
		if !slices.ContainsFunc(f.variables, func(v dotenv.Variable) bool { return v.Name == name }) {
			return nil, fmt.Errorf("the file has no variable %.80q; give --expand-value a name as the file spells it", name)
		}
	}
	if expand && len(names) == 0 {
		if err := f.checkNothingExpands(); err != nil {
			return nil, err
		}
	}
	isNamed := func(name string) bool { return slices.Contains(names, name) }
	return dotenv.Expansion{Expands: isNamed, Compose: f.isCompose}.Apply(f.variables)
}

func (f file) checkNothingExpands() error {
	apply := func(expands bool) ([]dotenv.Variable, error) {
		all := slices.Clone(f.variables)
		_, err := dotenv.Expansion{Expands: func(string) bool { return expands }, Compose: f.isCompose}.Apply(all)
		return all, err
	}
	plain, err := apply(false)
	if err != nil {
		return err
	}
	expanded, err := apply(true)
	if err != nil {
		return err
	}
	var changed []string
	for i, v := range plain {
		if v != expanded[i] {
			changed = append(changed, fmt.Sprintf("%.80q", v.Name))
		}
	}
	if changed == nil {
		return nil
	}
	return fmt.Errorf("expanding would change %s, but in JSON and YAML a $ can be part of a password; "+
		"name each value to expand with --expand-value NAME (see `conclave env import --help`), or import the file without expanding it", strings.Join(changed, ", "))
}

// escapedPEM is how Infisical's .env export can write a key. Some programs expect that form.
var escapedPEM = lazyregexp.New(`^-----BEGIN [A-Z0-9 ]+-----\\n`)

var csvHeader = lazyregexp.New(`^Key,Value\s`)

func parse(text []byte, expand bool) (f file, err error) {
	switch start := bytes.TrimSpace(text); {
	case !utf8.Valid(text):
		return f, errors.New("the file is not valid UTF-8; save it as UTF-8")
	case isHugeJSON(start):
		return f, errTooMany
	case bytes.HasPrefix(start, []byte("[")):
		f, err = parseInfisical(start)
	case bytes.HasPrefix(start, []byte("{")):
		f, err = parseJSON(start)
	case yamlStart.Match(text):
		f, err = parseYAML(text)
	case csvHeader.Match(start):
		return f, errors.New("expected NAME=VALUE, JSON or YAML, but the file is CSV; export it with --format json")
	default:
		f.isDotenv = true
		f.variables, f.warnings, err = dotenv.Parse(string(text), expand)
		if errors.Is(err, dotenv.ErrTooMany) {
			err = errTooMany
		}
		return f, err
	}
	if err != nil && !errors.Is(err, errTooMany) {
		err = dotenv.Explained(string(text), err)
	}
	return f, err
}

// isHugeJSON counts without parsing. It allows for exports that describe each variable with many
// fields.
func isHugeJSON(text []byte) bool {
	if !bytes.HasPrefix(text, []byte("[")) && !bytes.HasPrefix(text, []byte("{")) {
		return false
	}
	size := object.Measure(text)
	return size.Fields+size.Items > 100*maxImport
}

// parseJSON rejects nested values, which are usually another tool's metadata.
func parseJSON(text []byte) (f file, err error) {
	if err := object.CheckBatch(text); err != nil {
		return f, err
	}
	values := dotenv.Fields(text)
	for field := range object.Fields(text) {
		v := dotenv.Variable{Name: field.Name(), Value: values[field.Name()]}
		if field.Value[0] == '{' && object.Get(field.Value, "computed") != nil {
			if v.Value, err = dopplerValue(field); err != nil {
				return f, err
			}
		} else if bytes.ContainsAny(field.Value[:1], "{[n") {
			return f, fmt.Errorf("the value of %.80q must be a string, a number or a boolean; to store JSON in one variable, see NAME=@file in `conclave env set --help`", v.Name)
		}
		f.variables = append(f.variables, v)
	}
	return f, nil
}
