// Package schema describes JSON values as the HTTP API sends and accepts them. engine.Schema
// derives a Type from a route's messages, and a route whose JSON differs from them states how with
// a Func.
//
// Methods return a changed copy. They panic on an unknown field name, so that a schema cannot
// outlive the field that it refers to.
package schema

import (
	"slices"
	"strconv"
)

// Kind is the JSON type of a value.
type Kind string

// The kinds. A duration is a number of seconds, and requests can also use a string such as "1h30m".
const (
	KindString   Kind = "string"
	KindInteger  Kind = "integer"
	KindNumber   Kind = "number"
	KindBoolean  Kind = "boolean"
	KindDuration Kind = "duration"
	KindArray    Kind = "array"
	KindObject   Kind = "object"
	KindAny      Kind = "any"
)

// The formats of strings, as OpenAPI names them.
const (
	DateTime = "date-time"
	Base64   = "byte"
)

// Type describes a value. Name and Description are set for the fields of an object.
type Type struct {
	Name, Description string
	Kind              Kind
	Format            string
	// Default applies if a request omits the field. It is the text of a value of the field's kind.
	Default string
	// Allowed lists the valid values of a string.
	Allowed []string
	// Aliases are other names that a request can use for the field.
	Aliases                    []string
	Required, Secret, Nullable bool
	// Elem describes the items of an array, or the values of an object with arbitrary keys.
	Elem   *Type
	Fields []Type
	// OneRequired names fields of which a request must set at least one.
	OneRequired []string
	// Partial says that a request updates only the fields that it contains, so that fields are
	// required only when the request creates the object.
	Partial bool
}

// Func states the JSON form of a message, given the form that its fields would have by default.
type Func func(Type) Type

// Unchanged states that the JSON form has the fields of the message.
func Unchanged(t Type) Type { return t }

// Is states a JSON form that is unrelated to the fields of the message.
func Is(t Type) Func { return func(Type) Type { return t } }

// Omitting states that the JSON form lacks some fields, such as those that are part of the path.
func Omitting(names ...string) Func { return func(t Type) Type { return t.Without(names...) } }

// Just states that a route uses only one field of its message, and requires it.
func Just(name string) Func {
	return func(t Type) Type { return Fields(t.Field(name)).Require(name) }
}

// Requiring states that a request must set the fields.
func Requiring(names ...string) Func { return func(t Type) Type { return t.Require(names...) } }

// OneOf states that a request must set at least one of the fields.
func OneOf(names ...string) Func { return func(t Type) Type { return t.RequireOne(names...) } }

func field(kind Kind, name, description string) Type {
	return Type{Kind: kind, Name: name, Description: description}
}

// String returns a string field.
func String(name, description string) Type { return field(KindString, name, description) }

// Integer returns an integer field.
func Integer(name, description string) Type { return field(KindInteger, name, description) }

// Number returns a floating-point field.
func Number(name, description string) Type { return field(KindNumber, name, description) }

// Boolean returns a boolean field.
func Boolean(name, description string) Type { return field(KindBoolean, name, description) }

// Any returns a field that can have any JSON value.
func Any(name, description string) Type { return field(KindAny, name, description).OrNull() }

// Time returns a field with a time in RFC 3339 format.
func Time(name, description string) Type {
	return Type{Kind: KindString, Format: DateTime, Name: name, Description: description}
}

// Strings returns a field with an array of strings.
func Strings(name, description string) Type { return Array(name, description, String("", "")) }

// Array returns a field with an array of items.
func Array(name, description string, item Type) Type {
	return Type{Kind: KindArray, Name: name, Description: description, Elem: new(item.As("", ""))}
}

// Map returns a field with an object that has arbitrary keys.
func Map(name, description string, value Type) Type {
	return Type{Kind: KindObject, Name: name, Description: description, Elem: new(value.As("", ""))}
}

// StringMap returns a field with an object that has arbitrary keys and string values.
func StringMap(name, description string) Type { return Map(name, description, String("", "")) }

// Data returns a field with an arbitrary object that is secret.
func Data(name, description string) Type { return Map(name, description, Any("", "")).Sensitive() }

// Object returns a field with an object that has the given fields.
func Object(name, description string, fields ...Type) Type {
	return Type{Kind: KindObject, Name: name, Description: description, Fields: fields}
}

// Fields returns an unnamed object.
func Fields(fields ...Type) Type { return Object("", "", fields...) }

// Page returns a page of a list that has details for each key.
func Page(keys string, info Type) Type {
	return Fields(
		Strings("keys", keys).OrNull(),
		Map("key_info", "The details of each key.", info),
		String("next_after", "The value of after for the next page. Absent on the last page."),
	)
}

// As returns the type as a field with the given name and description.
func (t Type) As(name, description string) Type {
	t.Name, t.Description = name, description
	return t
}

// OrNull returns the type as one that can be null.
func (t Type) OrNull() Type {
	t.Nullable = true
	return t
}

// Sensitive returns the type as one that holds a secret.
func (t Type) Sensitive() Type {
	t.Secret = true
	return t
}

// Empty reports whether the type is an object that never has a field.
func (t Type) Empty() bool { return t.Kind == KindObject && len(t.Fields) == 0 && t.Elem == nil }

func (t Type) index(name string) int {
	return slices.IndexFunc(t.Fields, func(f Type) bool { return f.Name == name })
}

// Has reports whether an object has a field.
func (t Type) Has(name string) bool { return t.index(name) >= 0 }

// Field returns a field of an object.
func (t Type) Field(name string) Type {
	i := t.index(name)
	if i < 0 {
		panic("schema: no field " + strconv.Quote(name))
	}
	return t.Fields[i]
}

// With adds fields, or replaces those of the same name.
func (t Type) With(fields ...Type) Type {
	t.Fields = slices.Clone(t.Fields)
	for _, f := range fields {
		if i := t.index(f.Name); i >= 0 {
			t.Fields[i] = f
		} else {
			t.Fields = append(t.Fields, f)
		}
	}
	return t
}

// Only keeps the named fields, in the given order.
func (t Type) Only(names ...string) Type {
	kept := make([]Type, len(names))
	for i, name := range names {
		kept[i] = t.Field(name)
	}
	t.Fields = kept
	return t
}

// Without removes fields.
func (t Type) Without(names ...string) Type {
	removed := t.Only(names...)
	t.Fields = slices.DeleteFunc(slices.Clone(t.Fields), func(f Type) bool { return removed.Has(f.Name) })
	return t
}

// Rename gives a field another name.
func (t Type) Rename(from, to string) Type {
	f := t.Field(from)
	t.Fields = slices.Clone(t.Fields)
	t.Fields[t.index(from)] = f.As(to, f.Description)
	return t
}

// Null makes fields nullable.
func (t Type) Null(names ...string) Type {
	for _, name := range names {
		t = t.With(t.Field(name).OrNull())
	}
	return t
}

// Require makes fields required.
func (t Type) Require(names ...string) Type {
	for _, f := range t.Only(names...).Fields {
		f.Required = true
		t = t.With(f)
	}
	return t
}

// RequireOne requires at least one of the fields.
func (t Type) RequireOne(names ...string) Type {
	t.Only(names...) // panics on an unknown name
	t.OneRequired = names
	return t
}

// Compatibility describes a field that exists only because Vault's clients read it.
const Compatibility = "A constant, for compatibility with Vault."
