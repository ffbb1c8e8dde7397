package engine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"maps"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Decode converts a JSON object to the route's input. It accepts Vault's loose value forms,
// deprecated field names, durations without "_seconds", and role fields without "token_". Errors
// name fields, and never their values.
func (r *Route) Decode(text []byte) (proto.Message, error) {
	if r.Shape.Decode != nil {
		return r.Shape.Decode(text)
	}
	in := r.Input()
	if len(bytes.TrimSpace(text)) == 0 {
		return in, nil
	}
	if free, ok := in.(*conclavev1.Json); ok {
		free.Object = text
		return in, object.Check(text) // it goes into answers as it is
	}
	return in, decode(in, text)
}

func decode(in proto.Message, text []byte) error {
	given, err := Object(text)
	if err != nil {
		return err
	}
	return Fill(in, given)
}

// Object returns the fields of a JSON object, or none for empty input and null. It rejects a name
// that repeats with different values.
func Object(text []byte) (map[string]json.RawMessage, error) {
	given := map[string]json.RawMessage{}
	switch text = bytes.TrimSpace(text); {
	case len(text) == 0, string(text) == "null":
		return given, nil
	case text[0] != '{' || !json.Valid(text):
		return nil, fault.New(fault.Invalid, "the input is not a JSON object")
	case !utf8.Valid(text):
		return nil, fault.New(fault.Invalid, "the input is not valid UTF-8")
	}
	for name, value := range members(text) {
		if !add(given, name, value) {
			return nil, fault.New(fault.Invalid, "%s is given twice, with different values", called(name))
		}
	}
	return given, nil
}

// members yields the fields of a valid JSON object, also those whose name has come before.
func members(text []byte) iter.Seq2[string, json.RawMessage] {
	return func(yield func(string, json.RawMessage) bool) {
		for f := range object.Fields(text) {
			if !yield(f.Name(), slices.Clip(f.Value)) {
				return
			}
		}
	}
}

// add reports false if the name has another value already.
func add(fields map[string]json.RawMessage, name string, value json.RawMessage) bool {
	before, twice := fields[name]
	fields[name] = value
	return !twice || bytes.Equal(before, value)
}

// Fill sets the fields of a message as Decode does. It is for routes that decode their input
// themselves.
func Fill(in proto.Message, given map[string]json.RawMessage) error {
	return fill(in, given, new(expansion))
}

func fill(in proto.Message, given map[string]json.RawMessage, total *expansion) error {
	seen, set := map[protoreflect.Name]bool{}, map[protoreflect.Name]bool{}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		f := fieldOf(in, name)
		if f == nil {
			return errUnknown(in, name)
		}
		if seen[f.Name()] {
			return fault.New(fault.Invalid, "%s is given twice, once under its deprecated name", f.Name())
		}
		seen[f.Name()] = true
		if isLeftOut(f, given[name]) {
			continue
		}
		set[f.Name()] = true
		if err := setField(in, f, given[name], total); err != nil {
			return err
		}
	}
	setGiven(in, set)
	return nil
}

func setField(in proto.Message, f protoreflect.FieldDescriptor, value json.RawMessage, total *expansion) error {
	if isOurs(f) {
		inner, err := Pairs(string(f.Name()), value)
		if err != nil || inner == nil {
			return err
		}
		return fill(in.ProtoReflect().Mutable(f).Message().Interface(), inner, total)
	}
	if setLiteral(in.ProtoReflect(), f, value) {
		return nil
	}
	return setConverted(in, f, value, total)
}

// setConverted takes a value in any of its loose forms.
func setConverted(in proto.Message, f protoreflect.FieldDescriptor, value json.RawMessage, total *expansion) error {
	value, err := strict(f, value)
	if err == nil {
		err = total.add(value)
	}
	if err != nil {
		return err
	}
	one := in.ProtoReflect().New().Interface()
	if protojson.Unmarshal(fmt.Appendf(nil, "{%q:%s}", f.Name(), value), one) != nil {
		return fault.New(fault.Invalid, "the value of %s must be %s", f.Name(), kindOf(f))
	}
	proto.Merge(in, one)
	return nil
}

// isOurs reports whether a field holds one message of the contract, whose own fields are then taken
// as freely. No such message holds itself.
func isOurs(f protoreflect.FieldDescriptor) bool {
	return f.Message() != nil && !f.IsList() && !f.IsMap() && f.Message().ParentFile().Package() == f.ParentFile().Package()
}

func fieldOf(m proto.Message, name string) protoreflect.FieldDescriptor {
	fields := m.ProtoReflect().Descriptor().Fields()
	for _, form := range []string{name, name + "_seconds", "token_" + name} {
		if f := fields.ByName(protoreflect.Name(form)); f != nil {
			return f
		}
	}
	for i := range fields.Len() {
		f := fields.Get(i)
		if older := proto.GetExtension(f.Options(), conclavev1.E_DeprecatedName).([]string); slices.Contains(older, name) {
			return f
		}
	}
	return nil
}

func kindOf(f protoreflect.FieldDescriptor) string {
	switch {
	case f.IsList() && f.Kind() == protoreflect.StringKind:
		return "a list of strings"
	case f.IsList():
		return "a list, each item " + kindOfOne(f)
	}
	return kindOfOne(f)
}

func kindOfOne(f protoreflect.FieldDescriptor) string {
	switch {
	case f.Kind() == protoreflect.BytesKind:
		return "base64"
	case f.Kind() == protoreflect.BoolKind:
		return "true or false"
	case f.Kind() == protoreflect.StringKind:
		return "text"
	case f.Kind() == protoreflect.EnumKind:
		return "one of its allowed values"
	case f.Message() != nil && f.Message().Name() == "Timestamp":
		return "a time, such as 2027-01-31T12:00:00Z"
	case f.Message() != nil:
		return "a JSON object"
	case isDuration(f):
		return "a duration, such as 90d, 1h30m or 3600"
	}
	return "a number"
}
