package engine

import (
	"bytes"
	"encoding/json"
	"maps"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/plainjson"
)

// Parameter is an input field, as policies that restrict parameters see it.
type Parameter struct {
	// Names are the field's name and aliases, in lowercase.
	Names []string
	// Values are the value, or those of a list. Numbers are in decimal, booleans true or false, and
	// objects JSON.
	Values []string
	// Replaces is the field whose work this one does, see Shape.Replaces.
	Replaces string
	// Items has the parameters of each item, if the field is the route's Batch.
	Items [][]Parameter
	// Unused says that the items of the request's batch do not get this value.
	Unused bool
}

// Batch describes a list of messages, each of which takes the place of a single input.
type Batch struct {
	Field string
	// Inherited are the fields of an item that default to those of the request.
	Inherited []string
	// Neutral are the fields of an item that a single request lacks, and that restrict nothing.
	Neutral []string
}

// items returns the parameters of each item.
func (b *Batch) items(item proto.Message, given []any) (all [][]Parameter) {
	names := map[string][]string{}
	for _, one := range given {
		var parameters []Parameter
		fields, _ := one.(map[string]any)
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			if slices.Contains(b.Neutral, name) {
				continue
			}
			if names[name] == nil {
				names[name] = spellings(item, name)
			}
			parameters = append(parameters, Parameter{Names: names[name], Values: valuesOf(fields[name])})
		}
		all = append(all, parameters)
	}
	return all
}

// item returns an item of the input's batch, or nil without one.
func (b *Batch) item(in proto.Message) proto.Message {
	if b == nil {
		return nil
	}
	f := in.ProtoReflect().Descriptor().Fields().ByName(protoreflect.Name(b.Field))
	if f == nil || !in.ProtoReflect().Has(f) {
		return nil
	}
	return in.ProtoReflect().Get(f).List().Get(0).Message().Interface()
}

// Parameters returns the fields that the caller supplied, in their JSON form on either API.
func (r *Route) Parameters(in proto.Message) (all []Parameter) {
	if free, ok := in.(*conclavev1.Json); ok {
		fields := parse(free.Object)
		for _, name := range slices.Sorted(maps.Keys(fields)) {
			all = append(all, Parameter{Names: []string{strings.ToLower(name)}, Values: valuesOf(fields[name])})
		}
		return all
	}
	fields := Fields
	if r.Shape.Fields != nil {
		fields = r.Shape.Fields
	}
	given, batch := fields(in), r.Shape.Batch
	item := batch.item(in)
	for _, name := range slices.Sorted(maps.Keys(given)) {
		p := Parameter{Names: spellings(in, name), Values: valuesOf(given[name]), Replaces: r.Shape.Replaces[name]}
		switch {
		case item == nil:
		case name == batch.Field:
			list, _ := given[name].([]any)
			p.Items = batch.items(item, list)
		default:
			p.Unused = fieldOf(item, name) != nil && !slices.Contains(batch.Inherited, name)
		}
		all = append(all, p)
	}
	return all
}

// Fields are those of a message that are set, or that were given empty, as JSON has them.
func Fields(m proto.Message) map[string]any {
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil { // no input that was decoded
		return nil
	}
	fields, r := parse(text), m.ProtoReflect()
	only, _ := fields[string(Given)].([]any)
	unquote(fields, r.Descriptor())
	for _, name := range only {
		f := r.Descriptor().Fields().ByName(protoreflect.Name(name.(string)))
		switch {
		case f == nil || r.Has(f):
		case f.IsList() || f.IsMap() || f.Message() != nil:
			fields[string(f.Name())] = ""
		default:
			fields[string(f.Name())] = f.Default().String()
		}
	}
	return fields
}

// Without returns a Shape.Fields that omits fields which callers supply only in the path.
func Without(names ...string) func(proto.Message) map[string]any {
	return func(m proto.Message) map[string]any {
		fields := Fields(m)
		for _, name := range names {
			delete(fields, name)
		}
		return fields
	}
}

func parse(object []byte) (fields map[string]any) {
	d := json.NewDecoder(bytes.NewReader(object))
	d.UseNumber()
	_ = d.Decode(&fields) // what is no object has no fields
	return fields
}

// spellings are the names that Decode takes for a field. Rules may be for several paths, whose
// fields differ in no more than that, so each counts for all.
func spellings(m proto.Message, name string) (all []string) {
	names := []string{name}
	if f := fieldOf(m, name); f != nil {
		names = append(names, proto.GetExtension(f.Options(), conclavev1.E_DeprecatedName).([]string)...)
	}
	for _, name := range names {
		plain := strings.TrimSuffix(strings.TrimPrefix(name, "token_"), "_seconds")
		all = append(all, plain, "token_"+plain, plain+"_seconds", "token_"+plain+"_seconds")
	}
	return all
}

func valuesOf(v any) []string {
	list, ok := v.([]any)
	if !ok {
		return []string{textOf(v)}
	}
	all := make([]string, len(list))
	for i, v := range list {
		all[i] = textOf(v)
	}
	return all
}

func textOf(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case json.Number:
		if f, err := v.Float64(); err == nil && strings.ContainsAny(v.String(), ".eE") {
			return strconv.FormatFloat(f, 'f', -1, 64)
		}
		return v.String()
	}
	text, _ := plainjson.Marshal(v) // what was JSON is JSON
	return string(text)
}
