package state

import (
	"encoding/binary"
	"errors"

	"github.com/conclave-secrets/conclave/engine"
)

// A record's plaintext is
//
//	format(1) path class owner environment sensitivity description expires version gone gone-at value
//
// with strings as length and bytes, numbers as varints, and the value as everything that is left.
const format = 1

// The bits of the byte "gone".
const flagGone, flagPurge = 1, 2

var errRecord = errors.New("cannot decode an encrypted record: it was written by a newer version or is damaged")

func encode(path string, r *engine.Record) []byte {
	x := &r.Index
	size := 64 + len(path) + len(x.Owner) + len(x.Environment) + len(x.Sensitivity) + len(x.Description) + len(r.Value)
	b := append(make([]byte, 0, size), format)
	b = text(b, path)
	b = binary.AppendVarint(b, int64(x.Class))
	for _, s := range []string{x.Owner, x.Environment, x.Sensitivity, x.Description} {
		b = text(b, s)
	}
	b = binary.AppendVarint(b, x.Expires)
	b = binary.AppendUvarint(b, uint64(x.Version))
	gone := byte(0)
	if x.Gone {
		gone = flagGone
	}
	if x.Purge {
		gone |= flagPurge
	}
	b = append(b, gone)
	b = binary.AppendVarint(b, x.GoneAt)
	return append(b, r.Value...)
}

func text(b []byte, s string) []byte { return append(binary.AppendUvarint(b, uint64(len(s))), s...) }

// decode returns a record whose value lies inside b.
func decode(b []byte) (path string, r engine.Record, err error) {
	d := decoder{b: b}
	if d.byte() != format {
		return "", r, errRecord
	}
	path = d.text()
	x := &r.Index
	x.Class = int32(d.varint())
	x.Owner, x.Environment, x.Sensitivity, x.Description = d.text(), d.text(), d.text(), d.text()
	x.Expires = d.varint()
	x.Version = uint32(d.uvarint())
	flags := d.byte()
	x.Gone, x.Purge = flags&flagGone != 0, flags&flagPurge != 0
	x.GoneAt = d.varint()
	if d.bad {
		return "", engine.Record{}, errRecord
	}
	r.Value = d.b
	return path, r, nil
}

type decoder struct {
	b   []byte
	bad bool
}

func (d *decoder) take(n int) []byte {
	if n < 0 || n > len(d.b) {
		d.bad, d.b = true, nil
		return nil
	}
	out := d.b[:n]
	d.b = d.b[n:]
	return out
}

func (d *decoder) byte() byte {
	if b := d.take(1); b != nil {
		return b[0]
	}
	return 0
}

func (d *decoder) uvarint() uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 {
		n = -1
	}
	d.take(n)
	return v
}

func (d *decoder) varint() int64 {
	v, n := binary.Varint(d.b)
	if n <= 0 {
		n = -1
	}
	d.take(n)
	return v
}

func (d *decoder) text() string {
	n := d.uvarint()
	if n > uint64(len(d.b)) {
		n, d.bad = 0, true
	}
	return string(d.take(int(n)))
}
