package object

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"iter"
	"maps"
	"slices"
)

// remarks are the fields that describe a secret and are no part of it.
var remarks = [][]byte{[]byte("comment"), []byte("comments"), []byte("description"), []byte("note"), []byte("notes")}

// IsRemark reports whether a field only describes a secret.
func IsRemark(name []byte) bool {
	return slices.ContainsFunc(remarks, func(r []byte) bool { return bytes.EqualFold(r, name) })
}

// Contents yields the names and values of a checked object, without its remarks. Strings have
// neither quotes nor escapes.
func Contents(doc []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(name, value []byte) bool) {
		for f := range Fields(doc) {
			name, _ := Text(f.name)
			value, isText := Text(f.Value)
			if !isText {
				value = f.Value
			}
			if !IsRemark(name) && !yield(name, value) {
				return
			}
		}
	}
}

func contents(doc []byte) map[string][]byte {
	all := map[string][]byte{}
	for name, value := range Contents(doc) {
		all[string(name)] = value
	}
	return all
}

// Keeps reports whether an object has all contents of an earlier one. Both must be checked. An
// object that has only remarks is kept only by an equal one.
func Keeps(earlier, doc []byte) bool {
	name, value := firstContent(earlier)
	if name == nil || bytes.Equal(earlier, doc) {
		return bytes.Equal(earlier, doc)
	}
	if first, now := firstContent(doc); bytes.Equal(name, first) && !bytes.Equal(value, now) {
		return false // the usual write needs no map
	}
	now := contents(doc)
	for name, value := range Contents(earlier) {
		if kept, ok := now[string(name)]; !ok || !bytes.Equal(kept, value) {
			return false
		}
	}
	return true
}

func firstContent(doc []byte) (name, value []byte) {
	for name, value = range Contents(doc) {
		break
	}
	return name, value
}

// Digest identifies the contents of an object, whatever their order and spelling.
func Digest(doc []byte) []byte {
	h := sha256.New()
	var all map[string][]byte
	if Check(doc) == nil {
		all = contents(doc)
	}
	if len(all) == 0 {
		all = map[string][]byte{"": doc}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		for _, part := range [][]byte{[]byte(name), all[name]} {
			h.Write(binary.AppendUvarint(nil, uint64(len(part))))
			h.Write(part)
		}
	}
	return h.Sum(nil)
}
