package client

import (
	"bytes"
	"encoding"
	"encoding/json"
	"reflect"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// encode returns the JSON of what is sent. It refuses text that is not UTF-8, in place of which the
// encoder would send other text.
func encode(v any) ([]byte, error) {
	text, err := plainjson.Marshal(v)
	if err != nil {
		// The encoder's error may quote the value.
		return nil, invalid("a value of the type %T cannot be encoded as JSON", v)
	}
	if bytes.Contains(text, []byte(`\ufffd`)) && altered(reflect.ValueOf(v)) {
		return nil, invalid("a string is not valid UTF-8: store the value as bytes, or encode it in base64")
	}
	return text, nil
}

var (
	marshaler     = reflect.TypeFor[json.Marshaler]()
	textMarshaler = reflect.TypeFor[encoding.TextMarshaler]()
)

// altered reports whether a value that the encoder has taken holds text that is not UTF-8.
func altered(v reflect.Value) bool {
	if !v.IsValid() || v.Type().Implements(marshaler) || v.Type().Implements(textMarshaler) {
		return false // it writes itself
	}
	switch v.Kind() {
	case reflect.String:
		return !utf8.ValidString(v.String())
	case reflect.Pointer, reflect.Interface:
		return altered(v.Elem())
	case reflect.Map:
		for name, value := range v.Seq2() {
			if altered(name) || altered(value) {
				return true
			}
		}
	case reflect.Slice, reflect.Array:
		for _, value := range v.Seq2() {
			if altered(value) {
				return true
			}
		}
	case reflect.Struct:
		for field, value := range v.Fields() {
			if (field.IsExported() || field.Anonymous) && field.Tag.Get("json") != "-" && altered(value) {
				return true
			}
		}
	}
	return false
}
