package dotenv

import (
	"encoding/json"
	"strings"
)

// Fields returns the fields of a JSON object as the values of variables: a string as it is, null as
// the empty string, and anything else as JSON.
func Fields(object []byte) map[string]string {
	var raw map[string]json.RawMessage
	_ = json.Unmarshal(object, &raw) // an empty response has no fields
	fields := make(map[string]string, len(raw))
	for field, value := range raw {
		var text string
		if json.Unmarshal(value, &text) != nil {
			text = string(value)
		}
		fields[field] = text
	}
	return fields
}

// IsName reports whether a shell accepts text as the name of a variable.
func IsName(text string) bool { return name.MatchString(text) }

// Names returns the variables that a field is exported as: its name in uppercase, and also its name
// as written if that has an uppercase letter or the fields have both spellings. With keepCase,
// there is only the name as written.
func Names(fields map[string]string, field string, keepCase bool) []string {
	upper := strings.ToUpper(field)
	_, both := fields[upper]
	switch {
	case keepCase:
		return []string{field}
	case field != upper && (both || field != strings.ToLower(field)) && IsName("_"+field):
		return []string{upper, field}
	default:
		return []string{upper}
	}
}
