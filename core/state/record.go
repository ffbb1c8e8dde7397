package state

import (
	"google.golang.org/protobuf/proto"

	"github.com/conclave-secrets/conclave/engine"
)

// Read decodes a record into empty and returns it, still empty when there is no record.
func Read[T proto.Message](tx *Tx, path string, empty T) (T, error) {
	r, ok, err := tx.Get(path)
	if err == nil && ok {
		err = proto.Unmarshal(r.Value, empty)
	}
	return empty, err
}

// Write buffers a message as a record that expires at the given time, in Unix seconds; 0 means
// never.
func Write(tx interface{ Put(string, *engine.Record) }, path string, m proto.Message, expires int64) error {
	return WriteIndexed(tx, path, m, engine.Index{Expires: expires})
}

// WriteIndexed is Write with all that is to be known of the record without opening it.
func WriteIndexed(tx interface{ Put(string, *engine.Record) }, path string, m proto.Message, index engine.Index) error {
	b, err := proto.Marshal(m)
	if err != nil {
		return err
	}
	tx.Put(path, &engine.Record{Index: index, Value: b})
	return nil
}
