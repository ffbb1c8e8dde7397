package vaultsnapshot

import (
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
)

// message is an encoded protobuf message whose fields are known by number.
type message []byte

func (m message) valid() bool {
	for len(m) > 0 {
		_, _, n := protowire.ConsumeField(m)
		if n < 0 {
			return false
		}
		m = m[n:]
	}
	return true
}

// repeated yields the values of a field, without their tags and lengths.
func (m message) repeated(want protowire.Number) iter.Seq[message] {
	return func(yield func(message) bool) {
		for rest := m; len(rest) > 0; {
			number, kind, n := protowire.ConsumeField(rest)
			if n < 0 {
				return
			}
			_, _, tag := protowire.ConsumeTag(rest)
			value := rest[tag:n]
			if kind == protowire.BytesType {
				value, _ = protowire.ConsumeBytes(value)
			}
			if number == want && !yield(value) {
				return
			}
			rest = rest[n:]
		}
	}
}

func (m message) field(number protowire.Number) (last message) {
	for value := range m.repeated(number) {
		last = value
	}
	return last
}

func (m message) integer(number protowire.Number) uint32 {
	value, _ := protowire.ConsumeVarint(m.field(number))
	return uint32(value)
}
