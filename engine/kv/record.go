package kv

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/encoding/protowire"

	"github.com/conclave-secrets/conclave/internal/fault"
)

// secret is what the record at a secret's path holds besides its index. As stored it is a protobuf
// message without a generated type; times are milliseconds since 1970, fields that are zero are
// left out.
//
//	1 created  2 updated               of the secret
//	3 max versions  4 delete after     settings; seconds
//	5 cas required  6 derived expiry   the index's expiry was read from the value
//	7 created  8 deleted  9 state      of the newest version: kind, plus 4 for a planned deletion
//	10 older   (state created deleted)* as varints: the versions before the newest
//	11 value                           of the newest version
//	12 custom metadata                 (name text)*, each with its length before it
//	13 writer  14 older writers        since format 2; name*, each with its length, in the order of 10
//	15 origins                         since format 3; see encodeOrigins
//	16 staging  17 purge time          since format 3; a peerv1.KvStaging, and see deletion.go
//	18 credentials                     since format 4, in a set of variables; see variables.go
//	19 field ages  20 field history    since format 4; see ages.go
//	21 references                      since format 4, of the newest version; see references.go
//	22 gaps  23 change log             since format 5; see encodeGaps and changelog.go
//	24 notes  25 declared kinds        since format 5, of variables; encoded like 12
type secret struct {
	created, updated int64
	settings
	derivedExpiry bool
	newest        version
	older         []byte
	olderWriters  []byte
	origins       []byte
	staging       []byte
	purgeAt       int64
	credentials   []byte
	fieldAges     []byte
	olderFields   []byte
	references    []byte
	gaps          []byte
	changes       []byte
	notes         []byte
	declared      []byte
	custom        []byte
	value         []byte
}

type settings struct {
	maxVersions uint32
	deleteAfter uint64
	casRequired bool
}

// version is what is known of a version besides its value.
type version struct {
	kind             kind
	created, deleted int64
	// planned says that the version goes when the time of deletion has come. Other deletions hold
	// whatever a clock says.
	planned bool
	// writer is the name of who has written it, if that is known.
	writer string
	// The remaining fields are set only by secret.versions.
	number uint32
	origin
	fieldHistory
}

func (v version) gone(now time.Time) bool {
	return v.deleted != 0 && (!v.planned || v.deleted <= now.UnixMilli())
}

// kind is the type of a value. None has been destroyed.
type kind uint8

const (
	none kind = iota
	binary
	object
)

// plannedBit is added to the kind of a version in its stored state.
const plannedBit = 4

func (v version) state() uint64 { return uint64(v.kind) | protowire.EncodeBool(v.planned)*plannedBit }

func (v *version) setState(state uint64) bool {
	v.kind, v.planned = kind(state&^plannedBit), state&plannedBit != 0
	return state < 2*plannedBit && v.kind <= object
}

var errDamaged = fault.New(fault.Internal, "cannot decode the stored secret: it was written by a newer version or is damaged; restore it from a snapshot or purge it")

func (s *secret) encode() []byte {
	b := make([]byte, 0, len(s.value)+len(s.older)+len(s.custom)+len(s.newest.writer)+len(s.olderWriters)+len(s.origins)+len(s.staging)+len(s.credentials)+len(s.fieldAges)+len(s.olderFields)+len(s.references)+len(s.gaps)+len(s.changes)+len(s.notes)+len(s.declared)+124)
	for i, v := range [...]uint64{
		uint64(s.created), uint64(s.updated), uint64(s.maxVersions), s.deleteAfter, protowire.EncodeBool(s.casRequired),
		protowire.EncodeBool(s.derivedExpiry), uint64(s.newest.created), uint64(s.newest.deleted), s.newest.state(),
	} {
		if v != 0 {
			b = protowire.AppendTag(b, protowire.Number(i+1), protowire.VarintType)
			b = protowire.AppendVarint(b, v)
		}
	}
	if len(s.older) > 0 {
		b = protowire.AppendTag(b, 10, protowire.BytesType)
		b = protowire.AppendBytes(b, s.older)
	}
	if len(s.custom) > 0 {
		b = protowire.AppendTag(b, 12, protowire.BytesType)
		b = protowire.AppendBytes(b, s.custom)
	}
	if s.newest.writer != "" {
		b = protowire.AppendTag(b, 13, protowire.BytesType)
		b = protowire.AppendString(b, s.newest.writer)
	}
	if len(s.olderWriters) > 0 {
		b = protowire.AppendTag(b, 14, protowire.BytesType)
		b = protowire.AppendBytes(b, s.olderWriters)
	}
	if len(s.origins) > 0 {
		b = protowire.AppendTag(b, 15, protowire.BytesType)
		b = protowire.AppendBytes(b, s.origins)
	}
	if len(s.staging) > 0 {
		b = protowire.AppendTag(b, 16, protowire.BytesType)
		b = protowire.AppendBytes(b, s.staging)
	}
	if s.purgeAt != 0 {
		b = protowire.AppendTag(b, 17, protowire.VarintType)
		b = protowire.AppendVarint(b, uint64(s.purgeAt))
	}
	if len(s.credentials) > 0 {
		b = protowire.AppendTag(b, 18, protowire.BytesType)
		b = protowire.AppendBytes(b, s.credentials)
	}
	if len(s.fieldAges) > 0 {
		b = protowire.AppendTag(b, 19, protowire.BytesType)
		b = protowire.AppendBytes(b, s.fieldAges)
	}
	if len(s.olderFields) > 0 {
		b = protowire.AppendTag(b, 20, protowire.BytesType)
		b = protowire.AppendBytes(b, s.olderFields)
	}
	for i, v := range [...][]byte{s.references, s.gaps, s.changes, s.notes, s.declared} {
		if len(v) > 0 {
			b = protowire.AppendTag(b, protowire.Number(21+i), protowire.BytesType)
			b = protowire.AppendBytes(b, v)
		}
	}
	if s.newest.kind != none {
		b = protowire.AppendTag(b, 11, protowire.BytesType)
		b = protowire.AppendBytes(b, s.value)
	}
	return b
}

// decode fills s, whose slices share the memory of b.
func (s *secret) decode(b []byte) error {
	*s = secret{}
	for len(b) > 0 {
		number, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return errDamaged
		}
		b = b[n:]
		if kind == protowire.BytesType {
			v, n := protowire.ConsumeBytes(b)
			if n < 0 || !s.setBytes(number, v) {
				return errDamaged
			}
			b = b[n:]
			continue
		}
		v, n := protowire.ConsumeVarint(b)
		if kind != protowire.VarintType || n < 0 || !s.setNumber(number, v) {
			return errDamaged
		}
		b = b[n:]
	}
	return nil
}

func (s *secret) setBytes(number protowire.Number, v []byte) bool {
	switch number {
	case 10:
		s.older = v
	case 11:
		s.value = v
	case 12:
		s.custom = v
	case 13:
		s.newest.writer = string(v)
	case 14:
		s.olderWriters = v
	case 15:
		s.origins = v
	case 16:
		s.staging = v
	case 18:
		s.credentials = v
	case 19:
		s.fieldAges = v
	case 20:
		s.olderFields = v
	case 21:
		s.references = v
	case 22:
		s.gaps = v
	case 23:
		s.changes = v
	case 24:
		s.notes = v
	case 25:
		s.declared = v
	default:
		return false
	}
	return true
}

func (s *secret) setNumber(number protowire.Number, v uint64) bool {
	switch number {
	case 1:
		s.created = int64(v)
	case 2:
		s.updated = int64(v)
	case 3:
		s.maxVersions = uint32(v)
	case 4:
		s.deleteAfter = v
	case 5:
		s.casRequired = protowire.DecodeBool(v)
	case 6:
		s.derivedExpiry = protowire.DecodeBool(v)
	case 7:
		s.newest.created = int64(v)
	case 8:
		s.newest.deleted = int64(v)
	case 9:
		return s.newest.setState(v)
	case 17:
		s.purgeAt = int64(v)
	default:
		return false
	}
	return true
}

// history decodes the versions before the newest, the oldest first, with room for two more.
func (s *secret) history() ([]version, error) {
	versions := make([]version, 0, len(s.older)/8+2)
	for b := s.older; len(b) > 0; {
		var numbers [3]uint64
		for i := range numbers {
			v, n := protowire.ConsumeVarint(b)
			if n < 0 {
				return nil, errDamaged
			}
			numbers[i], b = v, b[n:]
		}
		v := version{created: int64(numbers[1]), deleted: int64(numbers[2])}
		if !v.setState(numbers[0]) {
			return nil, errDamaged
		}
		versions = append(versions, v)
	}
	names := string(s.olderWriters) // one copy for all
	for i, at := 0, 0; at < len(names); i++ {
		name, n := protowire.ConsumeBytes(s.olderWriters[at:])
		if n < 0 || i >= len(versions) {
			return nil, errDamaged
		}
		at += n
		versions[i].writer = names[at-len(name) : at]
	}
	return versions, nil
}

// versions are all versions up to the newest one, the last.
func (s *secret) versions(newest uint32) ([]version, error) {
	versions, err := s.history()
	if err != nil || newest == 0 {
		return nil, err
	}
	if uint64(len(versions)) >= uint64(newest) {
		return nil, errDamaged
	}
	versions = append(versions, s.newest)
	return versions, cmp.Or(decodeGaps(s.gaps, versions, newest), decodeOrigins(s.origins, versions), decodeFieldHistory(s.olderFields, versions))
}

// encodeGaps writes how many numbers are missing after each version, like field ages. It returns
// nothing for consecutive versions.
func encodeGaps(versions []version) []byte {
	gaps := make([]int64, 0, 16)
	for i, next := range versions[1:] {
		gaps = append(gaps, int64(next.number-versions[i].number-1))
	}
	return encodeAges(gaps)
}

// decodeGaps numbers the versions.
func decodeGaps(b []byte, versions []version, newest uint32) error {
	gaps, err := decodeAges(make([]int64, 0, 16), b, len(versions)-1)
	versions[len(versions)-1].number = newest
	for i, gap := range slices.Backward(gaps) {
		if gap < 0 || gap >= int64(versions[i+1].number)-1 {
			return errDamaged
		}
		versions[i].number = versions[i+1].number - 1 - uint32(gap)
	}
	return err
}

func encodeHistory(versions []version) []byte {
	b := make([]byte, 0, 13*len(versions))
	for _, v := range versions {
		b = protowire.AppendVarint(b, v.state())
		b = protowire.AppendVarint(b, uint64(v.created))
		b = protowire.AppendVarint(b, uint64(v.deleted))
	}
	return b
}

// encodeWriters returns nothing if no writer is known.
func encodeWriters(versions []version) []byte {
	size := 0
	for _, v := range versions {
		size += len(v.writer)
	}
	if size == 0 {
		return nil
	}
	b := make([]byte, 0, size+2*len(versions))
	for _, v := range versions {
		b = protowire.AppendString(b, v.writer)
	}
	return b
}
