package engine

import (
	"slices"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/pemtext"
)

// pemFields are the fields of a message that have the option (pem), or contain such a field.
type pemFields []pemField

type pemField struct {
	protoreflect.FieldDescriptor
	inner pemFields
}

func pemFieldsOf(d protoreflect.MessageDescriptor) (all pemFields) {
	for i := range d.Fields().Len() {
		f := pemField{FieldDescriptor: d.Fields().Get(i)}
		if isOurs(f) {
			f.inner = pemFieldsOf(f.Message())
		}
		if f.inner != nil || option[bool](f, conclavev1.E_Pem) {
			all = append(all, f)
		}
	}
	return all
}

// normalized returns the input as handlers get it. The original is unchanged, because audit records
// and approvals refer to it.
func (all pemFields) normalized(input proto.Message) (proto.Message, error) {
	if !slices.ContainsFunc(all, func(f pemField) bool { return input.ProtoReflect().Has(f.FieldDescriptor) }) {
		return input, nil
	}
	input = proto.Clone(input)
	return input, all.normalize(input.ProtoReflect())
}

func (all pemFields) normalize(m protoreflect.Message) error {
	for _, f := range all {
		if !m.Has(f.FieldDescriptor) {
			continue
		}
		if err := f.normalize(m); err != nil {
			return err
		}
	}
	return nil
}

func (f pemField) normalize(m protoreflect.Message) error {
	value := m.Get(f.FieldDescriptor)
	switch {
	case f.inner != nil:
		return f.inner.normalize(value.Message())
	case f.IsList():
		for i := range value.List().Len() {
			text, err := NormalizePEM(string(f.Name()), value.List().Get(i).String())
			if err != nil {
				return err
			}
			value.List().Set(i, protoreflect.ValueOfString(text))
		}
		return nil
	}
	text, err := NormalizePEM(string(f.Name()), value.String())
	m.Set(f.FieldDescriptor, protoreflect.ValueOfString(text))
	return err
}

// NormalizePEM does for the entry of a map what the option (pem) does for a field.
func NormalizePEM(name, text string) (string, error) {
	text, err := pemtext.Normalize(text)
	if err != nil {
		return "", fault.New(fault.Invalid, "%s: %v", name, err)
	}
	return text, nil
}
