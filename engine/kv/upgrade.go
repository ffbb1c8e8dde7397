package kv

import (
	"bytes"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/conclave-secrets/conclave/engine"
)

// A mount that was of the type kv-v1 keeps its records, each a bare JSON object. Such a record is
// read as version 1 of a secret, and gets the usual form when the secret next changes.

// upgradedPath is the record of when the mount was upgraded, in milliseconds since 1970, as a
// varint. The old records have no time of their own.
const upgradedPath = engine.Private + "upgraded"

func upgrade() *engine.Upgrade {
	return &engine.Upgrade{From: "kv-v1", Note: func(call *engine.Call) {
		call.Tx.Put(upgradedPath, &engine.Record{Value: protowire.AppendVarint(nil, uint64(call.Now.UnixMilli()))})
		call.Warn("The secrets of this mount are now under data/ and metadata/. Update the policies and applications that use their paths")
	}}
}

// isPlain reports whether a record is a bare object. An encoded secret begins with the tag of a
// time, 0x08 or 0x10, which is neither a brace nor white space.
func isPlain(record []byte) bool {
	return bytes.HasPrefix(bytes.TrimLeft(record, " \t\r\n"), []byte("{"))
}

// open fills s from its record in either form.
func (s *secret) open(tx engine.Tx, record []byte) error {
	if !isPlain(record) {
		return s.decode(record)
	}
	var since uint64 // stays 0 for a record that an archive has brought to another mount
	r, ok, err := tx.Get(upgradedPath)
	if ok {
		since, _ = protowire.ConsumeVarint(r.Value)
	}
	at := int64(since)
	*s = secret{created: at, updated: at, newest: version{kind: object, created: at}, value: record}
	return err
}
