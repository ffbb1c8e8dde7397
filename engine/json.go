package engine

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// Encode converts a response to JSON with its protobuf field names. As in Vault, 64-bit integers
// are numbers. If the message lists fields in [Given], only those appear.
func Encode(m proto.Message) ([]byte, error) { return encode(m, func(map[string]any) {}) }

// Changed returns the Shape of a response that differs from [Encode] in a few fields. The response
// function states the same difference for the schema.
func Changed(change func(fields map[string]any), response schema.Func) Shape {
	return Shape{Response: response, Encode: func(m proto.Message) ([]byte, error) { return encode(m, change) }}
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
	return plainjson.Marshal(fields)
}

// unquote turns the numbers of 64 bits into numbers, which protojson writes as text.
func unquote(fields map[string]any, d protoreflect.MessageDescriptor) {
	if _, isList := fields[string(Given)].([]any); isList { // ApprovalFactor has a number of that name
		delete(fields, string(Given))
	}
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

// JSON returns a response that has no message of its own. State its schema with [Route.Returns].
func JSON(v any) (*conclavev1.Json, error) {
	text, err := plainjson.Marshal(v)
	return &conclavev1.Json{Object: text}, err
}

// OnePage removes the empty cursor from the fields of a list's last page.
func OnePage(fields map[string]any) {
	if fields["next_after"] == "" {
		delete(fields, "next_after")
	}
}
