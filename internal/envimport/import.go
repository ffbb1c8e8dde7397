// Package envimport reads the files that a service can import its variables from. It is apart from
// dotenv, because the SDK must not link a YAML parser.
package envimport

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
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

// Import returns the variables that a service can take from a .env, shell, JSON or YAML file, and a
// warning for each other one.
func Import(text []byte, expand bool) (values map[string]string, warnings []string, err error) {
	if values, warnings, err = variablesIn(text, expand); err != nil {
		if advice := dotenv.Encrypted(text); advice != "" {
			err = errors.New(advice)
		}
		return nil, nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch {
		case values[name] == "<hidden-by-infisical>":
			return nil, nil, fmt.Errorf("the export hides the value of %.80q; export as somebody who can read it", name)
		case dotenv.Steers(strings.ToUpper(name)):
			delete(values, name)
			warnings = append(warnings, fmt.Sprintf("skipped %s, which changes how programs run; set it where you start the program: %[1]s=... conclave run -- COMMAND", name))
		case escapedPEM.MatchString(values[name]):
			warnings = append(warnings, fmt.Sprintf(`%.80q has the text \n instead of line breaks; if your program needs line breaks, put the value in double quotes, or import a JSON export`, name))
		}
	}
	if len(values) == 0 {
		err = errNoVariables
	} else if len(values) > maxImport {
		err = errTooMany
	}
	return values, warnings, err
}

// escapedPEM is how Infisical's .env export can write a key. Some programs expect that form.
var escapedPEM = lazyregexp.New(`^-----BEGIN [A-Z0-9 ]+-----\\n`)

var csvHeader = lazyregexp.New(`^Key,Value\s`)

func variablesIn(text []byte, expand bool) (values map[string]string, warnings []string, err error) {
	switch start := bytes.TrimSpace(text); {
	case !utf8.Valid(text):
		return nil, nil, errors.New("the file is not valid UTF-8; save it as UTF-8")
	case bytes.HasPrefix(start, []byte("[")):
		return infisicalVariables(start)
	case bytes.HasPrefix(start, []byte("{")):
		values, err = variablesInJSON(start)
		return values, nil, err
	case yamlStart.Match(text):
		values, err = variablesInYAML(text)
		return values, nil, err
	case csvHeader.Match(start):
		return nil, nil, errors.New("expected NAME=VALUE, JSON or YAML, but the file is CSV; export it with --format json")
	}
	all, err := dotenv.Parse(string(text), expand)
	values = map[string]string{}
	for _, v := range all {
		values[v.Name] = v.Value
	}
	return values, nil, err
}

// variablesInJSON rejects nested values, which are usually another tool's metadata.
func variablesInJSON(text []byte) (values map[string]string, err error) {
	if err := object.CheckBatch(text); err != nil {
		return nil, err
	}
	values = dotenv.Fields(text)
	for f := range object.Fields(text) {
		if f.Value[0] == '{' && object.Get(f.Value, "computed") != nil {
			if values[f.Name()], err = dopplerValue(f); err != nil {
				return nil, err
			}
		} else if bytes.ContainsAny(f.Value[:1], "{[n") {
			return nil, fmt.Errorf("the value of %.80q must be a string, a number or a boolean; to store JSON in one variable, use `conclave env set NAME=@FILE`", f.Name())
		}
	}
	return values, nil
}
