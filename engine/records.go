package engine

import (
	"reflect"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// Load decodes a record into empty, and reports whether the record exists.
func Load[T proto.Message](tx Tx, path string, empty T) (T, bool, error) {
	r, ok, err := tx.Get(path)
	if err == nil && ok {
		if err = proto.Unmarshal(r.Value, empty); err != nil {
			err = fault.Wrap(err, fault.Internal, "cannot decode a stored record: it is corrupt, or a newer version wrote it")
		}
	}
	return empty, ok, err
}

// Store buffers a message as a record.
func Store(tx Tx, path string, m proto.Message) error { return StoreUntil(tx, path, m, 0) }

// StoreUntil is Store with Index.Expires, in Unix seconds.
func StoreUntil(tx Tx, path string, m proto.Message, expires int64) error {
	return StoreIndexed(tx, path, m, Index{Expires: expires})
}

// StoreIndexed is Store with an index.
func StoreIndexed(tx Tx, path string, m proto.Message, index Index) error {
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		return fault.Wrap(err, fault.Invalid, "a string field is not valid UTF-8")
	}
	tx.Put(path, &Record{Index: index, Value: b})
	return nil
}

// Cache keeps parsed records between requests. Core implements it; engines call Parsed.
type Cache interface {
	// Parsed returns the value of a type for a record, and false if the record does not exist.
	Parsed(tx Tx, path string, as reflect.Type, parse func(*Record) (any, error)) (any, bool, error)
}

// Parsed is Tx.Get for records that are expensive to parse, such as private keys. A node parses
// each revision of a record once per type, and drops the value when the record changes, or when the
// node or the namespace is sealed. The commit depends on the record, as with Get.
//
// Parse must depend on the record alone. Concurrent requests share the value, so nobody may modify
// it.
func Parsed[T any](call *Call, path string, parse func(*Record) (T, error)) (value T, ok bool, err error) {
	if call.Cache == nil {
		r, ok, err := call.Tx.Get(path)
		if err == nil && ok {
			value, err = parse(r)
		}
		return value, ok, err
	}
	found, ok, err := call.Cache.Parsed(call.Tx, path, reflect.TypeFor[T](), func(r *Record) (any, error) { return parse(r) })
	value, _ = found.(T)
	return value, ok, err
}

// Derived is Parsed for a value that is built from many records, such as a CRL. Every change that
// affects the value must also write the record at head. Concurrent requests wait for one build, and
// an error is not cached.
func Derived[T any](call *Call, head string, build func() (T, error)) (T, error) {
	d, ok, err := Parsed(call, head, func(*Record) (*derived[T], error) { return new(derived[T]), nil })
	if err != nil || !ok {
		return build()
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.built {
		d.value, err = build()
		d.built = err == nil
	}
	return d.value, err
}

type derived[T any] struct {
	mu    sync.Mutex
	built bool
	value T
}

// BuiltLater tells enginetest that the cached value changes after it is parsed.
func (*derived[T]) BuiltLater() {}
