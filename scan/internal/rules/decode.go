package rules

import (
	"bytes"
	"encoding/hex"
	"slices"
	"sort"

	"github.com/conclave-secrets/conclave/scan/internal/match"
)

// Shorter runs are mostly identifiers and numbers.
const minBase64, minHex = 16, 32

// layer is a text in which the encoded parts of its parent are replaced by what they encode, so
// that rules see them in their context.
type layer struct {
	text     []byte
	parent   *layer
	segments []segment // in order
}

// segment maps a decoded part of a layer to its encoded form in the parent.
type segment struct{ decoded, encoded match.Span }

type replacement struct {
	match.Span
	text []byte
}

// isNew reports whether a span touches text that no earlier layer had.
func (l *layer) isNew(s match.Span) bool {
	i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].decoded.End >= s.Start })
	return l.parent == nil || i < len(l.segments) && l.segments[i].decoded.Start <= s.End
}

// origin returns the part of the original text that a span was decoded from.
func (l *layer) origin(s match.Span) match.Span {
	for ; l.parent != nil; l = l.parent {
		s = match.Span{Start: l.inParent(s.Start).Start, End: l.inParent(max(s.End-1, s.Start)).End}
		s.End = min(s.End, len(l.parent.text))
	}
	return s
}

func (l *layer) inParent(offset int) match.Span {
	if i := sort.Search(len(l.segments), func(i int) bool { return l.segments[i].decoded.Start > offset }); i > 0 {
		s := l.segments[i-1]
		if offset < s.decoded.End {
			return s.encoded
		}
		offset += s.encoded.End - s.decoded.End
	}
	return match.Span{Start: offset, End: offset + 1}
}

// decode returns the next layer, or nil if nothing is encoded.
func (l *layer) decode() *layer {
	all := slices.Concat(decodeEscapes(l.text, "%", 2), decodeEscapes(l.text, `\u`, 4), decodeEscapes(l.text, "U+", 4), decodeRuns(l.text))
	if len(all) == 0 {
		return nil
	}
	slices.SortFunc(all, func(a, b replacement) int { return a.Start - b.Start })
	next, done := &layer{parent: l, text: make([]byte, 0, len(l.text))}, 0
	for _, r := range all {
		if r.Start < done {
			continue
		}
		next.text = append(append(next.text, l.text[done:r.Start]...), r.text...)
		decoded := match.Span{Start: len(next.text) - len(r.text), End: len(next.text)}
		next.segments, done = append(next.segments, segment{decoded, r.Span}), r.End
	}
	next.text = append(next.text, l.text[done:]...)
	return next
}

func isPrintable(b byte) bool { return ' ' <= b && b <= '~' || '\t' <= b && b <= '\r' }

// decodeEscapes finds printable ASCII characters that are written as a prefix and hex digits.
func decodeEscapes(text []byte, prefix string, digits int) (found []replacement) {
	for at := 0; ; {
		i := bytes.Index(text[at:], []byte(prefix))
		start, end := at+i, at+i+len(prefix)+digits
		if i < 0 || end > len(text) {
			return found
		}
		at = start + 1
		var code [2]byte
		if _, err := hex.Decode(code[2-digits/2:], text[end-digits:end]); err != nil || code[0] != 0 || !isPrintable(code[1]) {
			continue
		}
		if prefix == `\u` && start > 0 && text[start-1] == '\\' { // escaped twice
			start--
		} else if prefix == "U+" && bytes.HasPrefix(text[end:], []byte(" U+")) {
			end++
		}
		if n := len(found); n > 0 && found[n-1].End == start {
			found[n-1].End, found[n-1].text = end, append(found[n-1].text, code[1])
		} else {
			found = append(found, replacement{match.Span{Start: start, End: end}, []byte{code[1]}})
		}
	}
}

// sextets has the value plus one of each digit of both base64 alphabets.
var sextets = [256]byte{
	'A': 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21, 22, 23, 24, 25, 26,
	'a': 27, 28, 29, 30, 31, 32, 33, 34, 35, 36, 37, 38, 39, 40, 41, 42, 43, 44, 45, 46, 47, 48, 49, 50, 51, 52,
	'0': 53, 54, 55, 56, 57, 58, 59, 60, 61, 62,
	'+': 63, '-': 63, '/': 64, '_': 64,
}

// decodeRuns finds base64 and hex that encode printable ASCII.
func decodeRuns(text []byte) (found []replacement) {
	for start := 0; start+minBase64 <= len(text); {
		// Checking the end of a possible run first skips most of the text.
		end := start + minBase64
		for end > start && sextets[text[end-1]] != 0 {
			end--
		}
		if end > start {
			start = end
			continue
		}
		for end += minBase64; end < len(text) && sextets[text[end]] != 0; {
			end++
		}
		if decoded, n := decodeHex(text[start:end]); decoded != nil {
			found, end = append(found, replacement{match.Span{Start: start, End: start + n}, decoded}), start+n
		} else if decoded := decodeBase64(text[start:end]); decoded != nil && !bytes.HasPrefix(text[end:], []byte("%2")) {
			for n := 0; n < 2 && end < len(text) && text[end] == '='; n++ {
				end++
			}
			found = append(found, replacement{match.Span{Start: start, End: end}, decoded})
		}
		start = end
	}
	return found
}

// decodeHex decodes the hex digits that a run begins with.
func decodeHex(run []byte) (decoded []byte, n int) {
	for n < len(run) && ('0' <= run[n] && run[n] <= '9' || 'a' <= run[n]|0x20 && run[n]|0x20 <= 'f') {
		n++
	}
	if n < minHex {
		return nil, 0
	}
	decoded, err := hex.AppendDecode(nil, run[:n])
	if err != nil || slices.ContainsFunc(decoded, func(b byte) bool { return !isPrintable(b) }) {
		return nil, 0
	}
	return decoded, n
}

// decodeBase64 stops at the first byte that is not printable, which is usually one of the first.
func decodeBase64(run []byte) []byte {
	if len(run)%4 == 1 {
		return nil
	}
	var head [32]byte
	decoded := head[:0]
	var bits, count uint
	for _, digit := range run {
		bits, count = bits<<6|uint(sextets[digit]-1), count+6
		if count >= 8 {
			count -= 8
			if !isPrintable(byte(bits >> count)) {
				return nil
			}
			decoded = append(decoded, byte(bits>>count))
		}
	}
	return bytes.Clone(decoded)
}
