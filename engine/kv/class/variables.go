package class

import (
	"encoding/json"
	"regexp"

	"github.com/conclave-secrets/conclave/internal/object"
)

// NoRotator says why no rotator applies to a set of variables. A rotator replaces one credential,
// and could neither keep the settings nor know which variables to replace.
const NoRotator = "no rotator applies to a set of variables: change them with 'conclave kv patch', or store the credential as a secret of its own"

func variables(v Value) (int64, error) {
	if !v.Object {
		return 0, invalid("a set of variables must be a JSON object; import a .env file with 'conclave import env'")
	}
	for f := range object.Fields(v.Data) {
		if first := f.Value[0]; first == '{' || first == '[' {
			return 0, invalid("the value of a variable cannot be an object or an array; store it as a string")
		}
	}
	return 0, nil
}

// These decide the stored checksums of secret parts, see Print.
var (
	credentialName  = regexp.MustCompile(`(?i)(pass|password|passwd|passphrase|pwd|secret|token|key|credential|salt|dsn)s?($|[^a-z])`)
	settingValue    = regexp.MustCompile(`(?i)^(|null|true|false|[0-9]{1,5})$`)
	passwordInValue = regexp.MustCompile(`(?i)://[^/@:\s]*:[^@\s]+@|(password|pwd)=|PRIVATE KEY-----`)
)

// credentialsOf returns the variables that look like credentials, so that a new PORT does not pass
// for a rotation. It returns all variables if none does.
func credentialsOf(v Value) Value {
	if !v.Object {
		return v
	}
	found := map[string]json.RawMessage{}
	for f := range object.Fields(v.Data) {
		text, isText := object.Text(f.Value)
		if !isText {
			text = f.Value
		}
		if credentialName.MatchString(f.Name()) && !settingValue.Match(text) || passwordInValue.Match(text) {
			found[f.Name()] = f.Value
		}
	}
	doc, err := json.Marshal(found)
	if err != nil || len(found) == 0 {
		return v
	}
	return Value{Object: true, Data: doc}
}
