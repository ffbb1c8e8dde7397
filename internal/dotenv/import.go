package dotenv

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/object"
)

// maxImport fits the 1,000 fields of a request, of which each variable takes two.
const maxImport = 490

// Import returns the variables that a service can take from a .env, shell or JSON file, and a
// warning for each other one.
func Import(text []byte, expand bool) (values map[string]string, warnings []string, err error) {
	if values, err = variablesIn(text, expand); err != nil {
		return nil, nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if Steers(strings.ToUpper(name)) {
			delete(values, name)
			warnings = append(warnings, fmt.Sprintf("skipped %s, which changes how programs run; set it where you start the program: %[1]s=... conclave run -- COMMAND", name))
		}
	}
	if len(values) == 0 {
		err = errors.New("the file contains no variables to import")
	} else if len(values) > maxImport {
		err = fmt.Errorf("the file has more than %d variables; split it, and import each part", maxImport)
	}
	return values, warnings, err
}

func variablesIn(text []byte, expand bool) (map[string]string, error) {
	switch start := bytes.TrimSpace(text); {
	case !utf8.Valid(text):
		return nil, errors.New("the file is not valid UTF-8; save it as UTF-8")
	case bytes.HasPrefix(start, []byte("[")):
		return nil, errors.New(`expected lines of NAME=VALUE, or one JSON object such as {"NAME": "value"}; export the variables as a .env file`)
	case bytes.HasPrefix(start, []byte("{")):
		return variablesInJSON(start)
	}
	all, err := Parse(string(text), expand)
	values := map[string]string{}
	for _, v := range all {
		values[v.Name] = v.Value
	}
	return values, err
}

// variablesInJSON rejects nested values, which are usually another tool's metadata.
func variablesInJSON(text []byte) (map[string]string, error) {
	if err := object.Check(text); err != nil {
		return nil, err
	}
	for f := range object.Fields(text) {
		if bytes.ContainsAny(f.Value[:1], "{[n") {
			return nil, fmt.Errorf("the value of %.80q must be a string, a number or a boolean; to store JSON in one variable, use `conclave env set NAME=@FILE`", f.Name())
		}
	}
	return Fields(text), nil
}
