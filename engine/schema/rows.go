package schema

import (
	"slices"
	"strings"
)

// Row describes a field for path help and the API reference.
type Row struct {
	// Name is the path of the field, such as "config.max_lease_ttl". "[]" stands for an item of an
	// array, and "*" for a key of an object.
	Name string
	// Traits are the type and short notes such as "required".
	Traits      []string
	Description string
}

// Rows returns the fields of an object, each followed by its nested fields.
func (t Type) Rows() []Row { return t.rows("") }

func (t Type) rows(path string) (all []Row) {
	below := func(name string) string { return strings.TrimPrefix(path+"."+name, ".") }
	switch {
	case t.Kind == KindArray:
		return t.Elem.rows(path + "[]")
	case t.Elem != nil:
		return t.Elem.rows(below("*"))
	}
	for _, f := range t.Fields {
		all = append(all, Row{below(f.Name), t.traits(f), f.explanation()})
		all = append(all, f.rows(below(f.Name))...)
	}
	return all
}

func (t Type) traits(f Type) []string {
	all, required := []string{f.typeName()}, "required"
	if t.Partial {
		required = "required on create"
	}
	switch {
	case f.Required:
		all = append(all, required)
	case slices.Contains(t.OneRequired, f.Name):
		all = append(all, strings.Join(t.OneRequired, " or ")+" "+required)
	}
	if f.Secret {
		all = append(all, "secret")
	}
	return all
}

func (t Type) typeName() string {
	switch {
	case t.Format == DateTime:
		return "time"
	case t.Format == Base64:
		return "base64"
	case t.Kind == KindArray:
		return "array of " + t.Elem.typeName()
	case t.Elem != nil && t.Elem.Kind != KindAny:
		return "map of " + t.Elem.typeName()
	}
	return string(t.Kind)
}

func (t Type) explanation() string {
	text := t.Description
	if len(t.Allowed) > 0 {
		text += " Values: " + strings.Join(t.Allowed, ", ") + "."
	}
	if t.Default != "" {
		text += " Default: " + t.Default + "."
	}
	if len(t.Aliases) > 0 {
		text += " Alias: " + strings.Join(t.Aliases, ", ") + "."
	}
	return text
}
