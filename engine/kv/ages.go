package kv

import (
	"hash/maphash"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/engine/kv/class"
)

// Each field of the newest version has the time at which its value first appeared, under any name.
// Times are stored as milliseconds before origin.made, and omitted while they are all zero. See
// docs/internals/design/secrets.md#age-of-fields.

// fieldHistory is what a rollback needs to know about the fields of an earlier version.
type fieldHistory struct {
	// replaced is the age of the oldest field that the next version replaced.
	replaced int64
	// sum is a checksum of all fields, or 0 if it was not needed yet.
	sum uint16
}

func encodeAges(ages []int64) []byte {
	for len(ages) > 0 && ages[len(ages)-1] == 0 {
		ages = ages[:len(ages)-1]
	}
	if len(ages) == 0 {
		return nil
	}
	b := make([]byte, 0, 6*len(ages))
	for _, age := range ages {
		b = protowire.AppendVarint(b, protowire.EncodeZigZag(age))
	}
	return b
}

// decodeAges appends n ages.
func decodeAges(ages []int64, b []byte, n int) ([]int64, error) {
	for range n {
		var v uint64
		if len(b) > 0 {
			var size int
			if v, size = protowire.ConsumeVarint(b); size < 0 {
				return nil, errDamaged
			}
			b = b[size:]
		}
		ages = append(ages, protowire.DecodeZigZag(v))
	}
	return ages, nil
}

func encodeFieldHistory(versions []version) []byte {
	numbers := make([]int64, 0, 32)
	for i := range versions {
		numbers = append(numbers, versions[i].replaced, int64(versions[i].sum))
	}
	return encodeAges(numbers)
}

func decodeFieldHistory(b []byte, versions []version) error {
	if len(b) == 0 {
		return nil
	}
	numbers, err := decodeAges(make([]int64, 0, 32), b, 2*len(versions))
	for i := range len(numbers) / 2 {
		versions[i].fieldHistory = fieldHistory{numbers[2*i], uint16(numbers[2*i+1])}
	}
	return err
}

// sightings has the earliest known time of each value that a write brings, by the value's hash.
type sightings map[uint64]int64

var sightingSeed = maphash.MakeSeed()

func hashOf(value []byte) uint64 { return maphash.Bytes(sightingSeed, value) }

// note reports whether the write brings the value.
func (s sightings) note(value []byte, at int64) bool {
	key := hashOf(value)
	known, ok := s[key]
	if ok && at < known {
		s[key] = at
	}
	return ok
}

// incoming is a secret value in a field that a write changes.
type incoming struct {
	field int
	hash  uint64
}

// trackFields sets the field ages of the next version, which already has its origin.
func (e *edit) trackFields(v *version, data []byte) error {
	stored, last := e.fieldAges, len(e.versions)-1
	e.fieldAges = nil
	if last < 0 || v.kind == none {
		return nil
	}
	// Destroying a version replaces nothing. The fields of the one before it have lost their own
	// ages, and get the oldest.
	oldest := e.versions[last].made - e.versions[last].replaced
	for last > 0 && e.versions[last].kind == none {
		last--
		oldest = min(oldest, e.versions[last].made-e.versions[last].replaced)
	}
	before, err := e.valueAt(last)
	if err != nil {
		return err
	}
	value, previous, public := class.Value{Object: v.kind == object, Data: data}, &e.versions[last], e.publicFields()
	old, next := before.AppendMembers(make([]class.Member, 0, 24)), value.AppendMembers(make([]class.Member, 0, 24))
	oldAges, err := decodeAges(make([]int64, 0, 24), stored, len(old))
	if err != nil {
		return err
	}
	if last < len(e.versions)-1 {
		oldAges = slices.Repeat([]int64{previous.made - oldest}, len(old))
	}
	kept := func(i int) bool { return i < len(old) && i < len(next) && old[i].Equal(next[i]) }
	repeats := v.generation <= e.index.Version
	renews := repeats && v.made == v.created && v.made != previous.made
	ages, changed, seen := make([]int64, 0, 24), make([]incoming, 0, 24), sightings{}
	for i, m := range next {
		switch ages = append(ages, 0); {
		case m.IsNeverSecret(), renews && m.IsPart(e.class()):
		case kept(i):
			ages[i] = v.made - previous.made + oldAges[i]
		default:
			if repeats { // otherwise origin.made is the time of this write
				ages[i] = v.made - v.created
			}
			m.Walk(public, func(value []byte, secret bool) {
				if secret {
					hash := hashOf(value)
					changed, seen[hash] = append(changed, incoming{i, hash}), v.made-ages[i]
				}
			})
		}
	}
	for i, m := range old {
		if at := previous.made - oldAges[i]; kept(i) {
			seen.note(m.Text(), at)
		} else {
			m.Walk(public, func(value []byte, secret bool) {
				if !seen.note(value, at) && secret {
					previous.replaced = max(previous.replaced, oldAges[i])
				}
			})
		}
	}
	if repeats && slices.ContainsFunc(changed, func(c incoming) bool { return seen[c.hash] == v.created }) {
		at, err := e.rolledBackTo(v, value, seen)
		if err != nil {
			return err
		}
		for _, c := range changed {
			if seen[c.hash] == v.created {
				seen[c.hash] = at
			}
		}
	}
	for _, c := range changed {
		ages[c.field] = max(ages[c.field], v.made-seen[c.hash])
	}
	e.fieldAges = encodeAges(ages)
	return nil
}

// rolledBackTo returns the time for the changed fields of a version that repeats a secret part, if
// an earlier version had the same fields. Their values are those that were seen only at this write.
func (e *edit) rolledBackTo(v *version, value class.Value, seen sightings) (int64, error) {
	const whole = conclavev1.Class_CLASS_UNSPECIFIED
	v.sum = class.Print(whole, value)
	for i := len(e.versions) - 1; i >= 0; i-- {
		earlier := &e.versions[i]
		if earlier.kind == none || earlier.generation != v.generation || earlier.sum != v.sum && (earlier.sum != 0 || len(e.versions)-i > maxOpened) {
			continue
		}
		found, err := e.valueAt(i)
		if err != nil {
			return 0, err
		}
		if earlier.sum = class.Print(whole, found); earlier.sum == v.sum && class.Same(whole, value, found) {
			returning := maps.Clone(seen)
			maps.DeleteFunc(returning, func(_ uint64, at int64) bool { return at != v.created })
			return e.oldestReplaced(i, returning, v.created)
		}
	}
	return v.created, nil
}

// oldestReplaced returns the oldest time that was replaced together with one of a version's values.
// It empties values as it finds their replacements. After a version that it cannot examine, any
// replacement can be theirs.
func (e *edit) oldestReplaced(from int, values sightings, oldest int64) (int64, error) {
	examines, public := true, e.publicFields()
	for i := from; i < len(e.versions) && len(values) > 0; i++ {
		examines = examines && i+1 < len(e.versions) && i-from < maxOpened && e.versions[i+1].kind != none && e.number(i)+1 == e.number(i+1)
		before := len(values)
		if examines {
			next, err := e.valueAt(i + 1)
			if err != nil {
				return 0, err
			}
			kept := map[uint64]bool{}
			for _, m := range next.AppendMembers(nil) {
				m.Walk(public, func(value []byte, _ bool) { kept[hashOf(value)] = true })
			}
			maps.DeleteFunc(values, func(hash uint64, _ int64) bool { return !kept[hash] })
		}
		if !examines || len(values) < before {
			oldest = min(oldest, e.versions[i].made-e.versions[i].replaced)
		}
	}
	return oldest, nil
}

// oldest returns when the oldest secret field of the newest version changed, in milliseconds.
func (e *edit) oldest(value class.Value) (int64, error) {
	hasValue := e.isLive(e.newest) || e.index.Purge // an expired preview is still stored
	if e.class() == conclavev1.Class_CLASS_VARIABLES && value.Object && hasValue {
		return e.oldestVariable(value)
	}
	made := e.versions[len(e.versions)-1].made
	if len(e.fieldAges) == 0 {
		return made, nil
	}
	fields := class.SecretFields(e.class(), value, e.publicFields())
	ages, err := decodeAges(nil, e.fieldAges, len(fields))
	oldest := made
	for i, age := range ages {
		if len(fields[i].Secret) > 0 {
			oldest = min(oldest, made-age)
		}
	}
	return oldest, err
}
