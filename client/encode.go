package client

import (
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
	if !utf8.Valid(text) || altered(reflect.ValueOf(v)) {
		return nil, invalid("a string is not valid UTF-8: store the value as bytes, or encode it in base64")
	}
	return text, nil
}

// altered reports whether a value that the encoder has taken holds text that is not UTF-8.
func altered(v reflect.Value) bool {
	if !v.IsValid() || v.Kind() == reflect.Pointer && v.IsNil() {
		return false
	}
	if v.Kind() == reflect.Interface {
		return altered(v.Elem())
	}
	switch self := receiver(v).(type) {
	case json.Marshaler:
		return false // its output is copied
	case encoding.TextMarshaler:
		text, _ := self.MarshalText() // the encoder has reported an error
		return !utf8.Valid(text)
	}
	switch v.Kind() {
	case reflect.String:
		return !utf8.ValidString(v.String())
	case reflect.Pointer:
		return altered(v.Elem())
	case reflect.Map:
		for name, value := range v.Seq2() {
			if altered(name) || altered(value) {
				return true
			}
		}
	case reflect.Slice, reflect.Array:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return false
		}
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

// receiver returns the value on which the encoder looks for methods, or nil.
func receiver(v reflect.Value) any {
	switch {
	case !v.CanInterface():
		return nil
	case v.CanAddr() && v.Kind() != reflect.Pointer:
		return v.Addr().Interface()
	}
	return v.Interface()
}
