package class

import (
	"bytes"
	"slices"
	"strings"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/content"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// PublicKey is the custom metadata key whose value is a secret's Public.
const PublicKey = "public_fields"

// Public declares the fields of a secret that grant no access: names or globs, separated by commas.
type Public string

// alwaysSecret cannot be declared public, because a declaration needs less permission than a
// dismissal.
var alwaysSecret = []string{"password", "api_key", "token", "access_token", "private_key", "client_secret"}

func (p Public) has(name []byte) bool {
	if p == "" || len(name) == 0 || slices.ContainsFunc(alwaysSecret, func(s string) bool { return strings.EqualFold(s, string(name)) }) {
		return false
	}
	for pattern := range strings.SplitSeq(string(p), ",") {
		if strings.Trim(pattern, "* ") != "" && engine.Glob(strings.TrimSpace(pattern), string(name)) {
			return true
		}
	}
	return false
}

// SecretFields returns the fields of a value in order, and says which of their values could grant
// access. Ages, compromised marks and break-glass orders all use this definition. See
// docs/internals/design/secrets.md#age-of-fields.
func SecretFields(c conclavev1.Class, v Value, public Public) []engine.Field {
	if c == conclavev1.Class_CLASS_VARIABLES {
		return VariableFields(v, public, nil)
	}
	members := v.AppendMembers(nil)
	fields := make([]engine.Field, len(members))
	for i, m := range members {
		f := &fields[i]
		f.Name = string(m.name)
		declared := public.has(m.name) && !m.IsPart(c)
		m.Walk(public, func(value []byte, secret bool) {
			if secret && !declared {
				f.Secret = append(f.Secret, value)
			} else {
				f.Public = append(f.Public, value)
			}
		})
	}
	return fields
}

// HasText reports whether a test accepts one of the texts that SecretFields examines.
func HasText(c conclavev1.Class, v Value, test func(text []byte) bool) bool {
	if !v.Object {
		return test(bytes.TrimSpace(v.Data))
	}
	for f := range object.Fields(v.Data) {
		if m := (Member{data: f.Value}); m.hasText(c != conclavev1.Class_CLASS_VARIABLES, test) {
			return true
		}
	}
	return false
}

func (m Member) hasText(nested bool, test func(text []byte) bool) bool {
	switch {
	case nested && m.data[0] == '{':
		return HasText(conclavev1.Class_CLASS_UNSPECIFIED, Value{Object: true, Data: m.data}, test)
	case nested && m.data[0] == '[':
		for item := range object.Items(m.data) {
			if (Member{data: item}).hasText(true, test) {
				return true
			}
		}
		return false
	}
	return test(m.Text())
}

// Member is a field that has not been examined yet, so that a write can skip unchanged fields.
type Member struct {
	name []byte
	// data is JSON, unless it is the whole of a value that is not an object.
	data []byte
	raw  bool
}

// AppendMembers appends the top-level fields of a value, in the order of SecretFields.
func (v Value) AppendMembers(list []Member) []Member {
	if !v.Object {
		return append(list, Member{data: v.Data, raw: true})
	}
	for f := range object.Fields(v.Data) {
		list = append(list, Member{name: f.NameBytes(), data: f.Value})
	}
	return list
}

// Equal reports whether two fields have the same name and the same bytes.
func (m Member) Equal(other Member) bool {
	return m.raw == other.raw && bytes.Equal(m.name, other.name) && bytes.Equal(m.data, other.data)
}

// IsPart reports whether a class looks for its secret part in the field.
func (m Member) IsPart(c conclavev1.Class) bool {
	names := partFields[c]
	if c == conclavev1.Class_CLASS_TLS_CERT {
		names = pemFields
	}
	return IsSingle(c) && (m.raw || string(m.name) == content.Field || slices.Contains(names, string(m.name)))
}

// IsNeverSecret reports whether the field is public under any class and declaration.
func (m Member) IsNeverSecret() bool {
	if !reference.IsCompanion(m.name) && !object.IsRemark(m.name) {
		return false
	}
	found := false
	m.Walk("", func(_ []byte, secret bool) { found = found || secret })
	return !found
}

// Text returns the value without quotes, escapes and surrounding whitespace.
func (m Member) Text() []byte {
	if !m.raw {
		if text, ok := object.Text(m.data); ok {
			return bytes.TrimSpace(text)
		}
	}
	return bytes.TrimSpace(m.data)
}

// Walk visits the strings and numbers in a field, at any depth. It applies the declaration only to
// nested fields.
func (m Member) Walk(public Public, visit func(value []byte, secret bool)) {
	m.walk(public, object.IsRemark(m.name), visit)
}

func (m Member) walk(public Public, declared bool, visit func(value []byte, secret bool)) {
	switch {
	case !m.raw && m.data[0] == '{':
		for f := range object.Fields(m.data) {
			name := f.NameBytes()
			Member{name: name, data: f.Value}.walk(public, declared || public.has(name) || object.IsRemark(name), visit)
		}
	case !m.raw && m.data[0] == '[':
		for item := range object.Items(m.data) {
			Member{name: m.name, data: item}.walk(public, declared, visit)
		}
	default:
		text := m.Text()
		// Without a recognized credential, the whole text is secret, unless it is a URL template.
		embedded, isTemplate := reference.Embedded(text)
		known := len(embedded) > 0 || isTemplate
		for _, value := range embedded {
			visit(value, !declared)
		}
		switch string(text) {
		case "", "null", "true", "false":
		default:
			visit(text, !declared && !known && !reference.IsCompanion(m.name))
		}
	}
}
