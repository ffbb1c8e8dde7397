package engine

import (
	"encoding/json"
	"maps"
	"slices"

	"google.golang.org/protobuf/proto"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// TakesReport reports whether the route's input has the option (report). The program that sends a
// report can be newer than the server, and must not be blocked by a field that the server lacks.
func (r *Route) TakesReport() bool {
	return proto.GetExtension(r.Input().ProtoReflect().Descriptor().Options(), conclavev1.E_Report).(bool)
}

// DecodeReport is Decode for a route that takes a report. It ignores unknown fields at any depth,
// and returns the names of those that were not empty.
func (r *Route) DecodeReport(text []byte) (in proto.Message, ignored []string, err error) {
	names := map[string]bool{}
	if in, err = r.Decode(withoutUnknown(r.Input(), text, names)); err != nil {
		return nil, nil, err
	}
	if step, isStep := in.(*conclavev1.ReportStepRequest); isStep && len(names) > 0 {
		step.Incomplete = true
	}
	return in, slices.Sorted(maps.Keys(names)), nil
}

// withoutUnknown takes a message in JSON, or a list of messages. It leaves invalid JSON to Decode.
func withoutUnknown(m proto.Message, text json.RawMessage, ignored map[string]bool) json.RawMessage {
	var items []json.RawMessage
	if json.Unmarshal(text, &items) != nil {
		return knownFields(m, text, ignored)
	}
	for i, item := range items {
		items[i] = knownFields(m, item, ignored)
	}
	known, _ := json.Marshal(items) // the items are valid JSON
	return known
}

func knownFields(m proto.Message, text json.RawMessage, ignored map[string]bool) json.RawMessage {
	given, err := Object(text)
	if err != nil {
		return text
	}
	for name, value := range given {
		switch f := fieldOf(m, name); {
		case f == nil:
			delete(given, name)
			if !saysNothing(value) {
				ignored[called(name)] = true
			}
		case f.Message() == nil, f.IsMap(), f.Message().ParentFile().Package() != f.ParentFile().Package():
		case f.IsList():
			given[name] = withoutUnknown(m.ProtoReflect().NewField(f).List().NewElement().Message().Interface(), value, ignored)
		default:
			given[name] = withoutUnknown(m.ProtoReflect().NewField(f).Message().Interface(), value, ignored)
		}
	}
	known, _ := json.Marshal(given) // the values are valid JSON
	return known
}
