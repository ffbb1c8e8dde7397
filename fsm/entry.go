package fsm

import (
	"encoding/binary"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// entryFormat is the first byte of every entry. There is one kind of entry; whatever changes its
// bytes or their meaning needs a new number, and every node must know the number before a leader
// may write it.
//
//	01                                    format
//	0001                                  transactions
//	  0001 0002                           guards, changes
//	  07 "o/epoch" 0000000000000011       guard: name, revision (0: absent)
//	  07 "o/epoch" 00000008 "12345678"    change: name, length of the value, value
//	  0c "o/seal/order" ffffffff          change: the record is deleted
//	54037d82                              CRC-32C of all the above
//
// Format 2 has besides changes of records that keep their revision: the highest bit of the length
// is set. An entry without any has format 1.
//
// Numbers are big-endian. Names ascend within the guards and within the changes, so that a set of
// transactions has one encoding, and a name that occurs twice is seen at once.
const (
	entryFormat    = 1
	resealedFormat = 2
)

const (
	txnOverhead    = 2 + 2
	guardOverhead  = 1 + 8
	changeOverhead = 1 + 4
	deleted        = 1<<32 - 1
	resealed       = 1 << 31
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Encode makes the one kind of Raft entry.
func Encode(txns []Txn) ([]byte, error) {
	if len(txns) > MaxTxns {
		return nil, fault.New(fault.Invalid, "an entry can hold at most %d transactions", MaxTxns)
	}
	size := 0
	for i := range txns {
		size += txns[i].Size()
	}
	if size > MaxEntry {
		return nil, fault.New(fault.Invalid, "an entry can hold at most %d MiB", MaxEntry>>20)
	}
	b := make([]byte, 0, 1+2+size+4)
	b = append(b, entryFormat)
	b = binary.BigEndian.AppendUint16(b, uint16(len(txns)))
	for i := range txns {
		t, err := txns[i].normal()
		if err != nil {
			return nil, err
		}
		if t.reseals() {
			b[0] = resealedFormat
		}
		b = t.append(b)
	}
	return appendChecksum(b, 0), nil
}

func (t *Txn) reseals() bool {
	return slices.ContainsFunc(t.Changes, func(c Change) bool { return c.Resealed && c.Value != nil })
}

func (t *Txn) append(b []byte) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(t.Guards)))
	b = binary.BigEndian.AppendUint16(b, uint16(len(t.Changes)))
	for _, g := range t.Guards {
		b = appendName(b, g.Name)
		b = binary.BigEndian.AppendUint64(b, g.Revision)
	}
	for _, c := range t.Changes {
		b = appendName(b, c.Name)
		if c.Value == nil {
			b = binary.BigEndian.AppendUint32(b, deleted)
			continue
		}
		length := uint32(len(c.Value))
		if c.Resealed {
			length |= resealed
		}
		b = binary.BigEndian.AppendUint32(b, length)
		b = append(b, c.Value...)
	}
	return b
}

func appendName(b []byte, n Name) []byte { return append(append(b, byte(len(n))), n...) }

// appendChecksum appends the CRC-32C of b from an offset on.
func appendChecksum(b []byte, from int) []byte {
	return binary.BigEndian.AppendUint32(b, crc32.Checksum(b[from:], castagnoli))
}

// cutChecksum returns b without its checksum, and whether that was right.
func cutChecksum(b []byte) ([]byte, bool) {
	if len(b) < 4 {
		return nil, false
	}
	body, sum := b[:len(b)-4], binary.BigEndian.Uint32(b[len(b)-4:])
	return body, crc32.Checksum(body, castagnoli) == sum
}

// Decode is the inverse of Encode. It accepts nothing that Encode would not have written. The
// values share the memory of the entry.
func Decode(entry []byte) ([]Txn, error) {
	var d decoded
	if err := d.decode(entry); err != nil {
		return nil, err
	}
	return d.txns, nil
}

// decoded is an entry taken apart. The lists of its transactions are cut from two lists, which
// serve entry after entry.
type decoded struct {
	txns    []Txn
	guards  []Guard
	changes []Change
	reseals bool // a record keeps its revision
}

func (d *decoded) decode(entry []byte) error {
	d.txns, d.guards, d.changes, d.reseals = d.txns[:0], d.guards[:0], d.changes[:0], false
	if len(entry) > 0 && (entry[0] < entryFormat || entry[0] > resealedFormat) {
		return fault.New(fault.Unimplemented,
			"a log entry has format %d, but this version of Conclave supports formats up to %d; install the version that the leader runs",
			entry[0], resealedFormat)
	}
	body, whole := cutChecksum(entry)
	if !whole {
		return fault.New(fault.Internal, "a log entry is damaged: its checksum is wrong")
	}
	r := &reader{rest: body, names: new(strings.Builder)}
	format := r.number(1)
	count := r.count(MaxTxns)
	r.names.Grow(min(len(body), count*usualNames))
	for range count {
		d.txn(r)
	}
	if r.bad || d.reseals != (format == resealedFormat) || len(r.rest) > 0 || len(body) > 1+2+MaxEntry {
		return fault.New(fault.Internal, "a log entry is malformed")
	}
	return nil
}

func (d *decoded) txn(r *reader) {
	before := len(r.rest)
	guards, changes := r.count(MaxRecords), r.count(MaxRecords)
	firstGuard, firstChange := len(d.guards), len(d.changes)
	var last Name
	for range guards {
		last = r.name(last)
		d.guards = append(d.guards, Guard{last, r.number(8)})
	}
	last = ""
	for range changes {
		last = r.name(last)
		c := Change{Name: last}
		if length := r.number(4); length != deleted {
			c.Resealed = length&resealed != 0
			c.Value = r.bytes(int(length &^ resealed))
		}
		d.reseals = d.reseals || c.Resealed
		d.changes = append(d.changes, c)
	}
	r.bad = r.bad || before-len(r.rest) > MaxTxn
	d.txns = append(d.txns, Txn{Guards: d.guards[firstGuard:], Changes: d.changes[firstChange:]})
}

// reader takes bytes apart. Once something was wrong it is bad and returns nothing but zeros.
type reader struct {
	rest []byte
	// names, if set, collects the names, which then share one allocation.
	names *strings.Builder
	bad   bool
}

// usualNames is room for the names in a transaction that writes one secret.
const usualNames = 256

func (r *reader) bytes(n int) []byte {
	if r.bad || n > len(r.rest) {
		r.bad = true
		return nil
	}
	b := r.rest[:n:n]
	r.rest = r.rest[n:]
	return b
}

// number reads an unsigned number of 1 to 8 bytes.
func (r *reader) number(size int) (n uint64) {
	for _, b := range r.bytes(size) {
		n = n<<8 | uint64(b)
	}
	return n
}

// count reads how often something follows: 0 when that is more than allowed.
func (r *reader) count(most int) int {
	n := int(r.number(2))
	if n > most {
		r.bad = true
	}
	if r.bad {
		return 0
	}
	return n
}

// name reads a name that must come after another one.
func (r *reader) name(after Name) Name {
	b := r.bytes(int(r.number(1)))
	if r.bad {
		return ""
	}
	var n Name
	if r.names == nil {
		n = Name(b)
	} else {
		r.names.Write(b)
		n = Name(r.names.String()[r.names.Len()-len(b):])
	}
	if !n.valid() || n <= after {
		r.bad = true
	}
	return n
}

func (r *reader) value() []byte { return r.bytes(int(r.number(4))) }

// reset forgets the entry, which the lists would otherwise keep in memory until a longer one has
// overwritten them.
func (d *decoded) reset() {
	clear(d.txns)
	clear(d.guards)
	clear(d.changes)
}
