package scan

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/scan/internal/match"
)

const (
	// MinKnown is the length of the shortest known value. Shorter values occur by chance.
	MinKnown = 8
	// RuleKnown is the rule of a finding that is a known value.
	RuleKnown = "known-value"

	filterBits = 20
)

// Known is a value to search for, as it is and in base64, hex, URL and JSON encoding.
type Known struct {
	Name  string
	Value []byte
}

// knownSet finds each form by the 8 bytes in its middle. An automaton would need a state for each
// byte of each form.
type knownSet struct {
	filter [1 << filterBits / 64]uint64
	forms  map[uint64][]form
}

type form struct {
	text  []byte
	known *Known
}

func (f form) middle() int { return (len(f.text) - MinKnown) / 2 }

func filterBit(window uint64) (word, bit uint64) {
	h := window * 0x9e3779b97f4a7c15 >> (64 - filterBits) // Fibonacci hashing
	return h / 64, 1 << (h % 64)
}

func newKnownSet(all []Known) (s *knownSet, warnings []string) {
	if len(all) == 0 {
		return nil, nil
	}
	s = &knownSet{forms: map[uint64][]form{}}
	short := 0
	for i := range all {
		value := bytes.TrimSpace(bytes.ReplaceAll(all[i].Value, []byte("\r\n"), []byte("\n")))
		if len(value) < MinKnown {
			short++
			continue
		}
		for _, text := range formsOf(value) {
			f := form{[]byte(text), &all[i]}
			window := binary.LittleEndian.Uint64(f.text[f.middle():])
			word, bit := filterBit(window)
			s.filter[word] |= bit
			s.forms[window] = append(s.forms[window], f)
		}
	}
	if short > 0 {
		warnings = append(warnings, fmt.Sprintf("known values shorter than %d bytes are not searched for: %d", MinKnown, short))
	}
	return s, warnings
}

func formsOf(value []byte) []string {
	quoted, _ := json.Marshal(string(value)) // a string always encodes
	query := url.QueryEscape(string(value))
	forms := []string{
		string(value), query, strings.ReplaceAll(query, "+", "%20"), url.PathEscape(string(value)),
		string(quoted[1 : len(quoted)-1]), hex.EncodeToString(value), fmt.Sprintf("%X", value),
	}
	// Inside a longer text, base64 has three alignments. The digits at both ends depend on the
	// neighbors.
	for shift := range 3 {
		padded := append(make([]byte, shift), value...)
		for _, encoding := range []*base64.Encoding{base64.RawStdEncoding, base64.RawURLEncoding} {
			forms = append(forms, encoding.EncodeToString(padded)[(shift*8+5)/6:len(padded)*8/6])
		}
	}
	slices.Sort(forms)
	return slices.Compact(forms)
}

func (s *knownSet) each(text []byte, hit func(*Known, match.Span)) {
	for i := 0; s != nil && i+MinKnown <= len(text); i++ {
		window := binary.LittleEndian.Uint64(text[i:])
		if word, bit := filterBit(window); s.filter[word]&bit == 0 {
			continue
		}
		for _, f := range s.forms[window] {
			if start := i - f.middle(); start >= 0 && bytes.HasPrefix(text[start:], f.text) {
				hit(f.known, match.Span{Start: start, End: start + len(f.text)})
			}
		}
	}
}
