package variables

import (
	"bytes"
	"encoding/binary"
	"slices"

	"github.com/conclave-secrets/conclave/core/iam/guard"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/reference"
)

// Sieve rules out the secrets that cannot match, before a search classifies their fields. It has
// the values that are searched for, so it must not outlast its request.
type Sieve struct {
	matches Matcher
	// values and needles are nil if only the comparison is known.
	values  [][]byte
	needles *needles
	// skims are by record. A sieve without them skims only current values.
	skims map[string]skimAt
}

type skimAt struct {
	engine.Skim
	revision engine.Revision
}

func sieveOf(values [][]byte) *Sieve {
	return &Sieve{matches: Matching(values), needles: needlesOf(withTokens(values))}
}

// NewSieve returns a Query.Sieve for some values, and the keys inside them, in all versions.
func NewSieve(values [][]byte) *Sieve {
	withKeys := slices.Clone(values)
	for _, value := range values {
		withKeys = append(withKeys, keysInside(value)...)
	}
	s := sieveOf(withKeys)
	s.values, s.skims = values, map[string]skimAt{}
	return s
}

// covers is false for nil.
func (s *Sieve) covers(values [][]byte) bool {
	return s != nil && !slices.ContainsFunc(values, func(value []byte) bool {
		return !slices.ContainsFunc(s.values, func(own []byte) bool { return bytes.Equal(own, value) })
	})
}

// passes is true if a field with this text can match, under any name and declaration.
func (s *Sieve) passes(text []byte) bool {
	if s.needles != nil && s.needles.canBeFoundIn(text) {
		return s.needles.occurIn(text)
	}
	embedded, _ := reference.Embedded(text)
	return len(matchField(engine.Field{Secret: embedded, Public: [][]byte{text}}, s.matches).Values) > 0
}

// skim lets a secret pass if it cannot be skimmed, so that the search reports any damage.
func (q *Query) skim(secret secretAt, s *Sieve) engine.Skim {
	skim := guard.Bookkeeping.Readers(secret.mount.Engine.Credentials).Skim
	if skim == nil {
		return engine.Skim{Found: true}
	}
	record := secret.record()
	revision := engine.Revision{Epoch: q.Tx.View.Revision().Epoch, Index: q.Tx.View.RevisionOf(record)}
	if known := s.skims[record]; known.revision == revision {
		return known.Skim
	}
	result, err := skim(q.callAbout(secret), s.skims != nil, s.passes)
	if err != nil {
		return engine.Skim{Found: true}
	}
	if s.skims != nil {
		s.skims[record] = skimAt{result, revision}
	}
	return result
}

// needles finds any of many values in a text, by their last four bytes.
type needles struct {
	// hashes has a bit for the hash of each key in byEnd.
	hashes   [1 << 10]uint64
	byEnd    map[uint32][][]byte
	short    [][]byte
	hasSpace bool
}

const endSize = 4

func hashOf(end uint32) (word uint32, bit uint64) {
	h := end * 0x9e3779b1 >> 16
	return h / 64, 1 << (h % 64)
}

func needlesOf(values [][]byte) *needles {
	n := &needles{byEnd: map[uint32][][]byte{}}
	for _, value := range values {
		value = fingerprint.Normalized(value)
		n.hasSpace = n.hasSpace || bytes.Contains(value, []byte(" "))
		if len(value) < endSize {
			n.short = append(n.short, value)
			continue
		}
		end := binary.LittleEndian.Uint32(value[len(value)-endSize:])
		word, bit := hashOf(end)
		n.hashes[word] |= bit
		n.byEnd[end] = append(n.byEnd[end], value)
	}
	return n
}

// literalBytes begin no escape, quotation or interpolation in any format that a match decodes.
var literalBytes = func() (is [256]bool) {
	for _, b := range []byte("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-./:@?=&,+") {
		is[b] = true
	}
	return is
}()

// canBeFoundIn reports whether a text matches only if it contains a needle byte for byte.
func (n *needles) canBeFoundIn(text []byte) bool {
	for _, b := range text {
		if !literalBytes[b] || b == '+' && n.hasSpace { // a query spells a space that way
			return false
		}
	}
	return true
}

func (n *needles) occurIn(text []byte) bool {
	for i := endSize; i <= len(text); i++ {
		end := binary.LittleEndian.Uint32(text[i-endSize:])
		if word, bit := hashOf(end); n.hashes[word]&bit == 0 {
			continue
		}
		if slices.ContainsFunc(n.byEnd[end], func(value []byte) bool { return bytes.HasSuffix(text[:i], value) }) {
			return true
		}
	}
	return slices.ContainsFunc(n.short, func(value []byte) bool { return bytes.Contains(text, value) })
}
