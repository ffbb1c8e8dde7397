package state

import (
	"iter"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/conclave-secrets/conclave/engine"
)

// Swept is the current record of a sweep. It is valid until the next one.
type Swept struct {
	Path  string
	Index *engine.Index

	item   *item
	buffer []byte
}

// Sweep is Scan for searches that decode most of many records of core, such as all tokens. It
// neither looks them up again nor allocates their plaintext, and guards nothing.
func (v *View) Sweep(prefix string) iter.Seq[*Swept] {
	v.DependOnPrefix(prefix)
	skip, whole := len(v.home.prefix), v.home.prefix+prefix
	return func(yield func(*Swept) bool) {
		s := new(Swept)
		defer func() { clear(s.buffer[:cap(s.buffer)]) }()
		v.items.Ascend(whole, func(path string, it *item) bool {
			if !strings.HasPrefix(path, whole) || it.home.id != v.home.id {
				return false
			}
			s.Path, s.Index, s.item = path[skip:], v.indexOf(path[skip:], it), it
			return yield(s)
		})
	}
}

// Fields are those of a message that a sweep decodes.
type Fields []protowire.Number

// FieldsOf panics if the message lacks one of the fields.
func FieldsOf(m proto.Message, names ...protoreflect.Name) (all Fields) {
	for _, name := range names {
		all = append(all, m.ProtoReflect().Descriptor().Fields().ByName(name).Number())
	}
	return all
}

// Decode replaces the content of a message with some fields of the record.
func (s *Swept) Decode(into proto.Message, fields Fields) (err error) {
	if s.buffer, err = s.item.home.appendOpen(s.buffer[:0], s.item.name, s.item.sealed); err != nil {
		return err
	}
	stated, r, err := decode(s.buffer)
	if err != nil || stated != s.Path {
		return errRecord
	}
	rest, kept := r.Value, r.Value[:0]
	for len(rest) > 0 {
		number, _, size := protowire.ConsumeField(rest)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if slices.Contains(fields, number) {
			kept = append(kept, rest[:size]...)
		}
		rest = rest[size:]
	}
	return proto.Unmarshal(kept, into)
}
