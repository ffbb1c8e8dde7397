// Package content maps the value of another secret store to a KV value and back, byte for byte.
// Imports, syncs and the AWS Secrets Manager API share this mapping:
//
//	binary data                    raw bytes
//	a string with a JSON object    that object, unchanged
//	any other string               {"value": STRING}
package content

import (
	"unicode/utf8"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/object"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// Field is the field that holds a string that is not a JSON object.
const Field = "value"

// OriginKey is the custom metadata key that names the original of an imported secret.
const OriginKey = "imported_from"

// Value is a string or binary data in another store.
type Value struct {
	Data   []byte
	Binary bool
}

// InField reports whether KV stores the value in Field. That includes an object that has only this
// field, which could otherwise not be told from its string.
func (v Value) InField() bool {
	if v.Binary || !utf8.Valid(v.Data) {
		return false
	}
	if object.Check(v.Data) != nil {
		return true
	}
	_, ambiguous := Unwrap(v.Data)
	return ambiguous
}

// KV returns the value to store. A string that is not UTF-8 counts as binary data.
func (v Value) KV() *conclavev1.Value {
	switch {
	case v.InField():
		return Object(map[string]string{Field: string(v.Data)})
	case v.Binary || !utf8.Valid(v.Data):
		return &conclavev1.Value{Kind: &conclavev1.Value_Binary{Binary: v.Data}}
	}
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: v.Data}}
}

// Object returns the KV value with these fields, in sorted order. The strings must be UTF-8.
func Object(fields map[string]string) *conclavev1.Value {
	doc, _ := plainjson.Marshal(fields) // strings always have an encoding
	return &conclavev1.Value{Kind: &conclavev1.Value_Object{Object: doc}}
}

// Of is the inverse of KV. The result can share memory with the stored value.
func Of(stored *conclavev1.Value) Value {
	doc := stored.GetObject()
	if doc == nil {
		return Value{Data: stored.GetBinary(), Binary: true}
	}
	if object.Check(doc) == nil {
		if text, ok := Unwrap(doc); ok {
			return Value{Data: text}
		}
	}
	return Value{Data: doc}
}

// Unwrap returns the string of a checked object whose only field is Field.
func Unwrap(doc []byte) (text []byte, ok bool) {
	for f := range object.Fields(doc) {
		if f.Name() != Field {
			return nil, false
		}
		text, ok = object.Text(f.Value)
	}
	return text, ok
}
