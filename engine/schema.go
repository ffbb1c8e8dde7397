package engine

import (
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine/schema"
	"github.com/conclave-secrets/conclave/internal/apidoc"
)

// RouteSchema describes the input and the response of a route as they are on the HTTP wire.
type RouteSchema struct {
	// Input is the JSON body of a write or patch, and the query parameters of other verbs.
	Input    schema.Type
	Response schema.Type
	// Place is where the HTTP response has Response.
	Place Place
	// Message is the name of the response message if Response has exactly its fields.
	Message protoreflect.FullName
}

// Place is a field of the HTTP response envelope.
type Place string

// The places. InBody is a response without an envelope, which the schema does not describe, and
// InAny is another route's response.
const (
	InData     Place = "data"
	InAuth     Place = "auth"
	InWrapInfo Place = "wrap_info"
	InBody     Place = "body"
	InAny      Place = "any"
)

const (
	jsonMessage  protoreflect.FullName = "conclave.v1.Json"
	loginMessage protoreflect.FullName = "conclave.v1.LoginResponse"
)

// Shapes has the schemas of the responses that have their own JSON form. Like Shape.Encode, such a
// schema belongs to the message, whichever route returns it.
type Shapes map[protoreflect.FullName]schema.Func

// Add collects the schemas that the routes state for their encoders.
func (s Shapes) Add(routes []Route) {
	for i := range routes {
		if r := &routes[i]; r.Shape.Encode != nil && r.Shape.Response != nil {
			s[r.answers] = r.Shape.Response
		}
	}
}

// Schema returns the schema of a route. The OpenAPI document, path help and the API reference are
// all generated from it.
func Schema(r *Route, shapes Shapes) RouteSchema {
	s := RouteSchema{Input: InputOf(r.Input()), Response: schema.Fields(), Place: InData, Message: r.answers}
	switch {
	case r.Raw != nil:
		s.Input = schema.Type{Kind: schema.KindString, Format: "binary"}
	case r.Shape.Input != nil:
		s.Input = r.Shape.Input(s.Input)
	case s.Input.Has("mount") && s.Input.Has("path"):
		s.Input = s.Input.Without("mount", "path") // both are in the URL
	}
	if r.logsIn {
		s.Message = loginMessage
	}
	switch {
	case s.Message == "":
		s.Place = InAny
	case s.Message == loginMessage:
		s.Place = InAuth
	case s.Message == "conclave.v1.WrapInfo" || r.Vault.Wraps:
		s.Place, s.Message = InWrapInfo, "conclave.v1.WrapInfo"
	case s.Message == "conclave.v1.Document" || r.Raw != nil:
		s.Place = InBody
		return s
	}
	if m, err := protoregistry.GlobalTypes.FindMessageByName(s.Message); err == nil {
		s.Response = responses.message(m.Descriptor())
	}
	if shared := shapes[s.Message]; shared != nil && r.Shape.Encode == nil {
		s.Response, s.Message = shared(s.Response), ""
	}
	if r.Shape.Response != nil {
		s.Response, s.Message = r.Shape.Response(s.Response), ""
	}
	return s
}

// CheckSchema fails for a route that has a JSON form of its own and does not state its schema.
func (r *Route) CheckSchema() error {
	_, freeInput := r.Input().(*conclavev1.Json)
	switch {
	case (r.Shape.Decode != nil || freeInput) && r.Shape.Input == nil:
		return errors.New("the input is not a typed message; state its schema with Shape.Input or Accepts")
	case (r.Shape.Encode != nil || r.answers == jsonMessage && !r.Vault.Wraps) && r.Shape.Response == nil:
		return errors.New("the response is not a typed message; state its schema with Shape.Response or Returns")
	case slices.ContainsFunc(r.Vault.Also, func(s Spelling) bool { return s.Form != nil && s.Response == nil }):
		return errors.New("a spelling has a Form; state its schema with Spelling.Response")
	}
	return nil
}

// Accepts returns the route with the schema of its input. It must come after Shaped.
func (r Route) Accepts(input schema.Func) Route {
	r.Shape.Input = input
	return r
}

// Returns returns the route with the schema of its response. It must come after Shaped.
func (r Route) Returns(response schema.Func) Route {
	r.Shape.Response = response
	return r
}

// LoggingIn returns the route as one that sets Call.Login, so that its response is a token.
func (r Route) LoggingIn() Route {
	r.logsIn = true
	return r
}

// IsLogin reports whether the route logs a caller in.
func (r Route) IsLogin() bool { return r.logsIn }

// InputOf returns the schema of a message as Decode accepts it.
func InputOf(m proto.Message) schema.Type { return inputs.message(m.ProtoReflect().Descriptor()) }

// ResponseOf returns the schema of a message as Encode writes it.
func ResponseOf(m proto.Message) schema.Type { return responses.message(m.ProtoReflect().Descriptor()) }

// direction selects the fields and options that apply to inputs or to responses.
type direction int

const (
	inputs direction = iota
	responses
)

func (d direction) message(m protoreflect.MessageDescriptor) schema.Type {
	switch m.FullName() {
	case "google.protobuf.Timestamp":
		return schema.Time("", "")
	case "google.protobuf.Struct", "google.protobuf.Any":
		return schema.Map("", "", schema.Any("", ""))
	case jsonMessage:
		return schema.Data("", "")
	}
	t := schema.Fields()
	for i := range m.Fields().Len() {
		switch f := m.Fields().Get(i); {
		case f.Name() == Given && f.IsList():
			t.Partial = d == inputs
		case d == inputs && option[bool](f, conclavev1.E_OutputOnly), d == responses && option[bool](f, conclavev1.E_InputOnly):
		default:
			t.Fields = append(t.Fields, d.field(f))
		}
	}
	return t
}

func (d direction) field(f protoreflect.FieldDescriptor) schema.Type {
	var t schema.Type
	switch {
	case f.IsMap():
		value := d.value(f.MapValue())
		if k := f.MapValue().Kind(); k == protoreflect.Int64Kind || k == protoreflect.Uint64Kind {
			value = schema.String("", "") // see unquote
		}
		t = schema.Map("", "", value)
	case f.IsList():
		t = schema.Array("", "", d.value(f))
	default:
		t = d.value(f)
	}
	t = t.As(string(f.Name()), apidoc.Of(f))
	t.Secret = t.Secret || option[bool](f, conclavev1.E_Sensitive)
	if d == inputs {
		t.Required, t.Default, t.Aliases = option[bool](f, conclavev1.E_Required), option[string](f, conclavev1.E_DefaultValue), aliases(f)
	}
	return t
}

func (d direction) value(f protoreflect.FieldDescriptor) schema.Type {
	switch {
	case f.Message() != nil:
		return d.message(f.Message())
	case f.Enum() != nil:
		t := schema.String("", "")
		for i := range f.Enum().Values().Len() {
			t.Allowed = append(t.Allowed, string(f.Enum().Values().Get(i).Name()))
		}
		return t
	case isDuration(f):
		return schema.Type{Kind: schema.KindDuration}
	case isInteger(f):
		return schema.Integer("", "")
	case f.Kind() == protoreflect.BoolKind:
		return schema.Boolean("", "")
	case f.Kind() == protoreflect.BytesKind:
		return schema.Type{Kind: schema.KindString, Format: schema.Base64}
	case f.Kind() == protoreflect.StringKind:
		return schema.Type{Kind: schema.KindString, Allowed: strings.Fields(option[string](f, conclavev1.E_AllowedValues))}
	}
	return schema.Number("", "")
}

// aliases returns the other names by which fieldOf finds a field.
func aliases(f protoreflect.FieldDescriptor) (all []string) {
	name := string(f.Name())
	candidates := []string{strings.TrimSuffix(name, "_seconds"), strings.TrimPrefix(name, "token_")}
	for _, alias := range append(candidates, option[[]string](f, conclavev1.E_DeprecatedName)...) {
		if f.ContainingMessage().Fields().ByName(protoreflect.Name(alias)) == nil {
			all = append(all, alias)
		}
	}
	return all
}

func option[T any](f protoreflect.FieldDescriptor, x protoreflect.ExtensionType) T {
	return proto.GetExtension(f.Options(), x).(T)
}
