package kv

import (
	"google.golang.org/protobuf/encoding/protowire"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/kv/class"
	jsonobject "github.com/conclave-secrets/conclave/internal/object"
)

// origin says where the secret part of a version comes from, so that rewriting a value, editing
// another field or rolling back does not make a secret look new.
type origin struct {
	// generation is the first version that had the secret part. It is 0 in records that have no
	// origins, see edit.trace.
	generation uint32
	// made is when that version was written, or when a rotation or a renewal last confirmed it.
	made int64
	by   maker
	// print is class.Print, or 0 if it is unknown.
	print uint16
}

type maker uint8

const (
	generated maker = 1 << iota // no other system has issued the value
	rotated
	drafted // the value was a draft first, and made is when that draft was written
)

// maxOpened limits how many older versions are opened only because they have no origin or print.
const maxOpened = 32

// encodeOrigins writes (print, maker, version - generation, created - made) as varints for each
// version. It returns nothing if an origin is missing.
func encodeOrigins(versions []version) []byte {
	b := make([]byte, 0, 8*len(versions))
	for _, v := range versions {
		if v.generation == 0 {
			return nil
		}
		b = protowire.AppendVarint(b, uint64(v.print))
		b = protowire.AppendVarint(b, uint64(v.by))
		b = protowire.AppendVarint(b, uint64(v.number-v.generation))
		b = protowire.AppendVarint(b, protowire.EncodeZigZag(v.created-v.made))
	}
	return b
}

func decodeOrigins(b []byte, versions []version) error {
	for i := 0; len(b) > 0; i++ {
		var numbers [4]uint64
		for j := range numbers {
			v, n := protowire.ConsumeVarint(b)
			if n < 0 || i >= len(versions) {
				return errDamaged
			}
			numbers[j], b = v, b[n:]
		}
		versions[i].origin = origin{
			print: uint16(numbers[0]), by: maker(numbers[1]), generation: versions[i].number - uint32(numbers[2]),
			made: versions[i].created - protowire.DecodeZigZag(numbers[3]),
		}
	}
	return nil
}

func (e *edit) class() conclavev1.Class { return conclavev1.Class(e.index.Class) }

// valueAt returns the value of a version that is not destroyed, even if it is deleted. A damaged
// object counts as bytes, so that it can be replaced.
func (e *edit) valueAt(i int) (class.Value, error) {
	value, _, err := e.contentAt(i)
	return value, err
}

// contentAt is valueAt with the encoded references of the version.
func (e *edit) contentAt(i int) (_ class.Value, references []byte, _ error) {
	if i == len(e.versions)-1 {
		e.checked = e.versions[i].kind == object && (e.checked || jsonobject.Check(e.value) == nil)
		return class.Value{Object: e.checked, Data: e.value}, e.references, nil
	}
	r, ok, err := e.call.Tx.Get(versionPath(e.call.Path, e.number(i)))
	if err != nil || !ok {
		return class.Value{}, nil, err
	}
	data, references := splitOlder(e.versions[i].kind, r.Value)
	return class.Value{Object: e.versions[i].kind == object && jsonobject.Check(data) == nil, Data: data}, references, nil
}

// trace derives the origins of a record that has none, from the newest versions that repeat the
// secret part of the one before.
func (e *edit) trace() error {
	last := len(e.versions) - 1
	if last < 0 || e.versions[last].generation != 0 {
		return nil
	}
	for i := range e.versions {
		v := &e.versions[i]
		if v.origin = (origin{generation: e.number(i), made: v.created}); v.writer == rotationWriter {
			v.by = generated | rotated // it may have been a webhook, but such secrets were rotated before
		}
	}
	return e.traceFrom(last)
}

func (e *edit) traceFrom(i int) error {
	if i == 0 || len(e.versions)-i > maxOpened || e.versions[i].kind == none || e.versions[i-1].kind == none {
		return nil
	}
	value, err := e.valueAt(i)
	if err != nil {
		return err
	}
	before, err := e.valueAt(i - 1)
	if err != nil || !class.Same(e.class(), before, value) {
		return err
	}
	if err := e.traceFrom(i - 1); err != nil {
		return err
	}
	e.versions[i].origin = e.versions[i].repeating(e.versions[i-1].origin, class.Renewed(e.class(), before, value))
	return nil
}

// repeating returns the origin of a version that has the secret part of an earlier one.
func (o origin) repeating(earlier origin, renewed bool) origin {
	if o.generation = earlier.generation; !renewed && o.by&rotated == 0 {
		o.made, o.by = earlier.made, earlier.by
	}
	return o
}

// earlier finds the newest version with the same secret part as a value. It returns -1 if none has.
func (e *edit) earlier(value class.Value) (i int, found class.Value, err error) {
	if err := e.trace(); err != nil {
		return 0, found, err
	}
	sum, last := class.Print(e.class(), value), len(e.versions)-1
	for i := last; i >= 0; i-- {
		v := &e.versions[i]
		if v.kind == none || i != last && v.print != sum && (v.print != 0 || last-i >= maxOpened) {
			continue
		}
		if found, err = e.valueAt(i); err != nil || class.Same(e.class(), found, value) {
			return i, found, err
		}
		if v.print == 0 {
			v.print = class.Print(e.class(), found)
		}
	}
	return -1, found, nil
}

// originOf returns the origin of the next version.
func (e *edit) originOf(v version, data []byte) (origin, error) {
	o := origin{generation: e.index.Version + 1, made: v.created, by: e.maker}
	if e.made > 0 {
		o.made = min(o.made, e.made)
	}
	if v.kind == none {
		return o, e.trace()
	}
	value := class.Value{Object: v.kind == object, Data: data}
	draft, err := e.draftOf(value)
	if err != nil {
		return o, err
	}
	if draft != nil {
		o.made, o.by = min(o.made, draft.Created.AsTime().UnixMilli()), o.by|drafted
	}
	if e.class() == conclavev1.Class_CLASS_VARIABLES {
		return e.originOfSet(value, o)
	}
	o.print = class.Print(e.class(), value)
	i, found, err := e.earlier(value)
	if err == nil && i >= 0 {
		o = o.repeating(e.versions[i].origin, class.Renewed(e.class(), found, value))
	}
	return o, err
}

// sameValue reports whether no rotation or other replacement lies between two versions.
func (o origin) sameValue(other origin) bool {
	return o.generation == other.generation && o.made == other.made
}

// previous returns the version whose secret part the current one has replaced. If no version after
// the last gap has another one, it is the version before the newest.
func previous(call *engine.Call) (uint32, error) {
	e, err := traced(call)
	if err != nil {
		return 0, err
	}
	last := len(e.versions) - 1
	for i := last - 1; i >= 0 && e.number(i)+1 == e.number(i+1); i-- {
		if !e.versions[i].sameValue(e.versions[last].origin) {
			return e.number(i), nil
		}
	}
	return e.index.Version - 1, nil
}

// traced opens a secret with its origins, for reading.
func traced(call *engine.Call) (*edit, error) {
	e, err := open(call)
	if err != nil {
		return nil, err
	}
	return e, e.trace()
}
