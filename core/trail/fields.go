// Package trail says what audit records tell of calls, and keeps callers without identity from
// filling the log with them.
package trail

import (
	"errors"
	"slices"
	"strconv"
	"sync"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/redact"
)

// field is a field of a message that audit records tell of. It is worked out once a message type,
// because looking at descriptors is slow.
type field struct {
	name      string
	path      []protoreflect.FieldDescriptor
	sensitive bool
	list      bool
}

// fieldsOf holds []field by the name of the message.
var fieldsOf sync.Map

// maxField bounds what one clear field adds to a record.
const maxField = 256

// Fields appends what a message says besides its path: secret values as keyed hashes, or not at all
// without a hash, as sealed nodes have no keys. Of an answer only the secret values count, so clear
// is false; the rest is known from the request.
func Fields(fields []audit.Field, m proto.Message, clear bool, hash func([]byte) []byte) []audit.Field {
	if m == nil {
		return fields
	}
	message := m.ProtoReflect()
	all := describe(message.Descriptor())
	for _, f := range all {
		if !clear && !f.sensitive {
			continue
		}
		v, ok := follow(message, f.path)
		switch {
		case f.list && (ok || isGiven(m, f)):
			fields = appendList(fields, f.name, v.List())
		case !ok:
		case !f.sensitive && !repeatsSecret(message, all, v):
			fields = appendScalar(fields, f.name, v)
		case hash == nil:
			fields = append(fields, audit.Field{Name: f.name, Value: "hidden"})
		default:
			fields = append(fields, audit.Field{Name: f.name, Hash: hash(bytesOf(v))})
		}
	}
	return fields
}

func bytesOf(v protoreflect.Value) []byte {
	if b, isBytes := v.Interface().([]byte); isBytes {
		return b
	}
	return []byte(v.String())
}

// repeatsSecret reports whether a string equals a sensitive field of the same message.
func repeatsSecret(m protoreflect.Message, all []field, v protoreflect.Value) bool {
	text, _ := v.Interface().(string)
	return text != "" && slices.ContainsFunc(all, func(f field) bool {
		if !f.sensitive {
			return false
		}
		secret, ok := follow(m, f.path)
		return ok && string(bytesOf(secret)) == text
	})
}

func follow(m protoreflect.Message, path []protoreflect.FieldDescriptor) (protoreflect.Value, bool) {
	for _, f := range path[:len(path)-1] {
		if !m.Has(f) {
			return protoreflect.Value{}, false
		}
		m = m.Get(f).Message()
	}
	last := path[len(path)-1]
	return m.Get(last), m.Has(last)
}

func appendScalar(fields []audit.Field, name string, v protoreflect.Value) []audit.Field {
	text := show(v)
	short, truncated := redact.Truncate(text, maxField)
	if fields = append(fields, audit.Field{Name: name, Value: short}); truncated {
		fields = append(fields, audit.Field{Name: name + "_bytes", Value: strconv.Itoa(len(text))})
	}
	return fields
}

func show(v protoreflect.Value) string {
	switch x := v.Interface().(type) {
	case string:
		return x
	case bool:
		return strconv.FormatBool(x)
	case protoreflect.EnumNumber:
		return strconv.Itoa(int(x))
	}
	return v.String()
}

func describe(d protoreflect.MessageDescriptor) []field {
	if known, ok := fieldsOf.Load(d.FullName()); ok {
		return known.([]field)
	}
	found := walk(nil, nil, d)
	fieldsOf.Store(d.FullName(), found)
	return found
}

func walk(found []field, path []protoreflect.FieldDescriptor, d protoreflect.MessageDescriptor) []field {
	for i := range d.Fields().Len() {
		f := d.Fields().Get(i)
		at := append(path[:len(path):len(path)], f)
		sensitive := proto.GetExtension(f.Options(), conclavev1.E_Sensitive).(bool)
		switch {
		case !sensitive && isAccessList(f):
			found = append(found, field{name: string(f.Name()), path: at, list: true})
		case f.IsList() || f.IsMap() || f.Name() == "mount" || f.Name() == "path" || f.Name() == "ignore_unknown" || len(at) > 4:
		case f.Kind() == protoreflect.MessageKind:
			if f.Message().ParentFile().Package() == d.ParentFile().Package() {
				found = walk(found, at, f.Message())
			}
		case sensitive || f.Kind() != protoreflect.BytesKind:
			found = append(found, field{name: string(f.Name()), path: at, sensitive: sensitive})
		}
	}
	return found
}

// Reason is why a policy denies something. It is for audit records, and for who may see the
// policies.
type Reason string

func (r Reason) Error() string { return string(r) }

// ReasonOf says why a call was refused, as its audit record tells it.
func ReasonOf(err error) string {
	text := fault.From(err).Msg
	if why, ok := errors.AsType[Reason](err); ok {
		text = string(why)
	}
	text, _ = redact.Truncate(text, 2*maxField)
	return text
}
