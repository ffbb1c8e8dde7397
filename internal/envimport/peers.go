package envimport

import (
	"encoding/json"
	"errors"
	"fmt"

	"github.com/conclave-secrets/conclave/internal/dotenv"
	"github.com/conclave-secrets/conclave/internal/object"
)

// dopplerValue reads an entry of "doppler secrets --json".
func dopplerValue(f object.Field) (string, error) {
	value, ok := object.Text(object.Get(f.Value, "computed"))
	if !ok {
		return "", fmt.Errorf("the export has no value for %.80q, which is restricted in Doppler; export with a service token", f.Name())
	}
	return string(value), nil
}

// parseInfisical reads the result of "infisical export --format json".
func parseInfisical(text []byte) (f file, err error) {
	var entries []struct {
		Key, Type string
		Value     *string
	}
	errShape := errors.New(`expected lines of NAME=VALUE, one JSON object such as {"NAME": "value"}, or the result of ` + "`infisical export --format json`")
	err = json.Unmarshal(text, &entries)
	if syntax, is := errors.AsType[*json.SyntaxError](err); is { // its text can quote a value
		return f, fmt.Errorf("invalid JSON at byte %d: %w", syntax.Offset, errShape)
	}
	// Unmarshal alone would accept repeated fields and replace invalid escapes.
	if err != nil || object.CheckBatch(fmt.Appendf(nil, `{"":%s}`, text)) != nil {
		return f, errShape
	}
	seen := map[string]bool{}
	for _, e := range entries {
		switch {
		case e.Key == "" || e.Value == nil:
			return f, errShape
		case e.Type == "personal":
			f.skipped = append(f.skipped, fmt.Sprintf("the personal override of %.80q; export the team's value with --secret-overriding=false", e.Key))
		case seen[e.Key]:
			return f, fmt.Errorf("%.80q is defined twice; export one folder at a time", e.Key)
		default:
			seen[e.Key], f.variables = true, append(f.variables, dotenv.Variable{Name: e.Key, Value: *e.Value})
		}
	}
	return f, nil
}
