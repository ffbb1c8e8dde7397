package engine

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/object"
)

// Decode makes the input of a route from a JSON object with the names of the contract, such as
// {"token_policies": ["app"]}.
//
// Who types fields on a command line has only text, so text is taken for every type: "a,b" is a
// list, "k=v,k=v" a map and "1h" a number of seconds, whose field may be named without "_seconds".
// Fields of roles that begin with "token_" have their older names, without it, too, and others
// those that the contract tells. Errors name fields and never what was given for them.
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
	var given map[string]json.RawMessage
	if json.Unmarshal(text, &given) != nil {
		return fault.New(fault.Invalid, "the input is no JSON object")
	}
	seen := map[protoreflect.Name]bool{}
	for _, name := range slices.Sorted(maps.Keys(given)) {
		f := fieldOf(in, name)
		if f == nil {
			return errUnknown(in, name)
		}
		if seen[f.Name()] {
			return fault.New(fault.Invalid, "%s is given twice: it has an older name, too", f.Name())
		}
		seen[f.Name()] = true
		if err := checkEmbedded(f, given[name]); err != nil {
			return err
		}
		value := shape(f, given[name])
		if isOurs(f) && value[0] == '{' {
			if err := decode(in.ProtoReflect().Mutable(f).Message().Interface(), value); err != nil {
				return err
			}
			continue
		}
		one := in.ProtoReflect().New().Interface()
		if protojson.Unmarshal(fmt.Appendf(nil, "{%q:%s}", f.Name(), value), one) != nil {
			return fault.New(fault.Invalid, "the value of %s must be %s", f.Name(), kindOf(f))
		}
		proto.Merge(in, one)
	}
	setGiven(in, seen)
	return nil
}

// embedded matches text that is meant as a JSON list or object.
var embedded = regexp.MustCompile(`(?s)^[\[{]\s*".*[\]}]\s*$`)

// checkEmbedded refuses broken JSON where a list or map is wanted. Split at its commas it would be
// stored as something else.
func checkEmbedded(f protoreflect.FieldDescriptor, value json.RawMessage) error {
	var text string
	if !f.IsList() && !f.IsMap() || json.Unmarshal(value, &text) != nil || !embedded.MatchString(text) || json.Valid([]byte(text)) {
		return nil
	}
	return fault.New(fault.Invalid, "the value of %s is not valid JSON; look for a trailing comma or a missing quote", f.Name())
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
	case f.IsMap():
		return "an object"
	case f.IsList():
		return "a list"
	case f.Kind() == protoreflect.BytesKind:
		return "base64"
	case f.Kind() == protoreflect.BoolKind:
		return "true or false"
	case f.Kind() == protoreflect.StringKind:
		return "text"
	case f.Kind() == protoreflect.EnumKind:
		return "one of its known words"
	case f.Kind() == protoreflect.MessageKind && f.Message().FullName() != "google.protobuf.Duration":
		return string(f.Message().Name())
	case f.Kind() == protoreflect.MessageKind, duration.MatchString(string(f.Name())):
		return "a duration, such as 90d, 1h30m or 3600"
	}
	return "a number"
}

// duration matches the names of numbers that are seconds.
var duration = regexp.MustCompile(`ttl|period|seconds|interval|duration`)

// shape turns text into JSON of the field's type, and plain values into text where text is wanted.
// What it does not know it leaves for the decoder to refuse.
func shape(f protoreflect.FieldDescriptor, value json.RawMessage) json.RawMessage {
	var text string
	if json.Unmarshal(value, &text) != nil || value[0] != '"' {
		if f.Kind() == protoreflect.StringKind && !f.IsList() && !f.IsMap() && !bytes.ContainsAny(value[:1], "{[n") {
			return quote(string(value))
		}
		if f.IsList() && f.Kind() != protoreflect.StringKind {
			return shapeEach(f, value)
		}
		return value
	}
	switch {
	case f.IsMap():
		return shapeMap(text)
	case f.IsList():
		return shapeList(f, text)
	}
	return shapeOne(f, text)
}

func quote(text string) json.RawMessage {
	b, _ := json.Marshal(text) // text always encodes
	return b
}

// shapeEach does for the texts in a list what shape does for one.
func shapeEach(f protoreflect.FieldDescriptor, value json.RawMessage) json.RawMessage {
	var parts []json.RawMessage
	if json.Unmarshal(value, &parts) != nil {
		return value
	}
	for i, part := range parts {
		var text string
		if part[0] == '"' && json.Unmarshal(part, &text) == nil {
			parts[i] = shapeOne(f, text)
		}
	}
	b, _ := json.Marshal(parts)
	return b
}

func shapeMap(text string) json.RawMessage {
	if strings.HasPrefix(text, "{") && json.Valid([]byte(text)) {
		return json.RawMessage(text)
	}
	pairs := map[string]string{}
	for pair := range strings.SplitSeq(text, ",") {
		if k, v, ok := strings.Cut(pair, "="); ok {
			pairs[strings.TrimSpace(k)] = strings.TrimSpace(v)
		} else if pair != "" {
			return quote("")
		}
	}
	b, _ := json.Marshal(pairs)
	return b
}

func shapeList(f protoreflect.FieldDescriptor, text string) json.RawMessage {
	if strings.HasPrefix(text, "[") && json.Valid([]byte(text)) {
		return json.RawMessage(text)
	}
	words := strings.SplitSeq(text, ",")
	if proto.GetExtension(f.Options(), conclavev1.E_Verbatim).(bool) {
		words = slices.Values([]string{text})
	}
	parts := []json.RawMessage{}
	for part := range words {
		if part = strings.TrimSpace(part); part != "" {
			parts = append(parts, shapeOne(f, part))
		}
	}
	b, _ := json.Marshal(parts)
	return b
}

func shapeOne(f protoreflect.FieldDescriptor, text string) json.RawMessage {
	switch f.Kind() {
	case protoreflect.BoolKind:
		if b, err := strconv.ParseBool(text); err == nil {
			return strconv.AppendBool(nil, b)
		}
	case protoreflect.Int32Kind, protoreflect.Int64Kind, protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		if d, ok := Seconds(text); ok {
			return strconv.AppendInt(nil, d, 10)
		}
	case protoreflect.MessageKind:
		if d, ok := Seconds(text); ok && f.Message().FullName() == "google.protobuf.Duration" {
			return quote(strconv.FormatInt(d, 10) + "s")
		}
		if strings.HasPrefix(text, "{") && json.Valid([]byte(text)) {
			return json.RawMessage(text)
		}
	}
	return quote(text)
}

// Seconds reads a duration such as 90d, 1h30m or 3600. A part of a second counts as a whole one,
// because 0 often means something else.
func Seconds(text string) (int64, bool) {
	if n, err := strconv.ParseInt(text, 10, 64); err == nil {
		return n, true
	}
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseInt(days, 10, 32)
		return n * 24 * 3600, err == nil
	}
	d, err := time.ParseDuration(text)
	return int64(math.Ceil(d.Seconds())), err == nil && d >= 0
}

// Encode writes an answer as a JSON object with the names of the contract. Numbers are numbers,
// those of 64 bits too, as Vault's are. An answer that names fields as Given has no others.
func Encode(m proto.Message) ([]byte, error) { return encode(m, func(map[string]any) {}) }

// Changed is for the Shape of answers that differ in a few fields from what Encode writes.
func Changed(change func(fields map[string]any)) Shape {
	return Shape{Encode: func(m proto.Message) ([]byte, error) { return encode(m, change) }}
}

func encode(m proto.Message, change func(fields map[string]any)) ([]byte, error) {
	if free, ok := m.(*conclavev1.Json); ok {
		return free.Object, nil
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		return nil, err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	var fields map[string]any
	if err := d.Decode(&fields); err != nil {
		return nil, err
	}
	only, _ := fields[string(Given)].([]any)
	unquote(fields, m.ProtoReflect().Descriptor())
	if len(only) > 0 {
		maps.DeleteFunc(fields, func(name string, _ any) bool { return !slices.Contains(only, any(name)) })
	}
	change(fields)
	return Marshal(fields)
}

// Marshal writes JSON without the escapes that only HTML needs.
func Marshal(v any) ([]byte, error) {
	var b bytes.Buffer
	e := json.NewEncoder(&b)
	e.SetEscapeHTML(false)
	err := e.Encode(v)
	return bytes.TrimSpace(b.Bytes()), err
}

// unquote turns the numbers of 64 bits into numbers, which protojson writes as text.
func unquote(fields map[string]any, d protoreflect.MessageDescriptor) {
	delete(fields, string(Given)) // says something of inputs alone
	for name, value := range fields {
		f := d.Fields().ByName(protoreflect.Name(name))
		if f == nil || f.IsMap() {
			continue
		}
		switch f.Kind() {
		case protoreflect.Int64Kind, protoreflect.Uint64Kind:
			fields[name] = each(value, func(v any) any {
				if text, ok := v.(string); ok {
					return json.Number(text)
				}
				return v
			})
		case protoreflect.MessageKind:
			fields[name] = each(value, func(v any) any {
				if inner, ok := v.(map[string]any); ok {
					unquote(inner, f.Message())
				}
				return v
			})
		}
	}
}

func each(value any, change func(any) any) any {
	list, ok := value.([]any)
	if !ok {
		return change(value)
	}
	for i := range list {
		list[i] = change(list[i])
	}
	return list
}

// JSON is an answer in a form that Vault's documentation gives and no message has, such as an
// object whose fields are paths.
func JSON(v any) (*conclavev1.Json, error) {
	text, err := Marshal(v)
	return &conclavev1.Json{Object: text}, err
}

// OnePage leaves out of a list's fields where the next page begins when there is none.
func OnePage(fields map[string]any) {
	if fields["next_after"] == "" {
		delete(fields, "next_after")
	}
}
