package seal

import (
	"bytes"
	"crypto/sha3"
	"crypto/subtle"
	"fmt"
	"strconv"

	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// share is one holder's part of the root key. As text, with generation and number legible:
//
//	conclave-g1-s3-4t0fhq-2v9kab-...
//
// followed by 11 groups of 5 digits and a check digit, in Crockford's base 32: no i, l, o and u.
// The first 4 digits say which cluster it is of, the other 51 are the scalar, its lowest bits
// first.
type share struct {
	generation uint32
	number     int
	cluster    [tagDigits]byte
	value      [scalarSize]byte
}

const (
	sharePrefix = "conclave"
	tagDigits   = 4
	digits      = tagDigits + 51
	groupDigits = 5
	groups      = digits / groupDigits
	maxText     = 512
)

func (s *share) wipe() { secret.Wipe(s.value[:]) }

// clusterTag tells clusters apart well enough for an error message; commitments tell them apart for
// certain.
func clusterTag(cluster string) (tag [tagDigits]byte) {
	sum := sha3.Sum256([]byte(cluster))
	for i := range tag {
		tag[i] = digitAt(sum[:], i)
	}
	return tag
}

func (s *share) text() *secret.Bytes {
	out := make([]byte, 0, maxText) // never grows, so that no copy stays behind
	out = fmt.Appendf(out, "%s-g%d-s%d", sharePrefix, s.generation, s.number)
	check := s.headerCheck()
	for i := range digits {
		if i%groupDigits == 0 {
			out = append(out, '-')
		}
		d := s.digit(i)
		check = check.add(d)
		out = append(out, character(d))
		if i%groupDigits == groupDigits-1 {
			out = append(out, character(byte(check)))
		}
	}
	return secret.Own(out)
}

func (s *share) digit(i int) byte {
	if i < tagDigits {
		return s.cluster[i]
	}
	return digitAt(s.value[:], i-tagDigits)
}

// parseShare reads what text returned, in any case, with any white space or dashes between its
// groups, and with o for 0 and i or l for 1. Its errors tell where the typing error is, and never
// repeat what was typed.
func parseShare(text []byte) (s share, err error) {
	if len(text) > maxText {
		return s, fault.New(fault.Invalid, "this is too long for a share; enter one share at a time")
	}
	fields := bytes.FieldsFunc(text, func(r rune) bool { return r == '-' || r == ' ' || r == '\t' || r == '\r' || r == '\n' })
	if len(fields) == 0 {
		return s, fault.New(fault.Invalid, "no share was entered")
	}
	var okGeneration, okNumber bool
	if len(fields) > 3 && bytes.EqualFold(fields[0], []byte(sharePrefix)) {
		var generation, number uint64
		generation, okGeneration = labelled(fields[1], 'g', 32)
		number, okNumber = labelled(fields[2], 's', 8)
		s.generation, s.number = uint32(generation), int(number)
	}
	if !okGeneration || !okNumber || s.number == 0 {
		return s, fault.New(fault.Invalid, "this is not a share: a share begins with %s-g, a number, -s and a number", sharePrefix)
	}
	if err := s.readGroups(fields[3:]); err != nil {
		s.wipe()
		return s, err
	}
	return s, nil
}

// GenerationOf returns the generation that a share states. It returns false for anything but a
// share of the cluster.
func GenerationOf(cluster string, piece *secret.Bytes) (generation uint32, ok bool) {
	secret.Do(func() {
		s, err := parseShare(piece.Expose())
		defer s.wipe()
		generation, ok = s.generation, err == nil && s.cluster == clusterTag(cluster)
	})
	return generation, ok
}

// labelled reads a letter and a number as text writes them: without sign and leading zeros.
func labelled(field []byte, label byte, bits int) (uint64, bool) {
	if len(field) < 2 || field[0]|0x20 != label {
		return 0, false
	}
	n, err := strconv.ParseUint(string(field[1:]), 10, bits)
	return n, err == nil && strconv.FormatUint(n, 10) == string(field[1:])
}

// readGroups stops at the first group whose check digit is wrong.
func (s *share) readGroups(fields [][]byte) error {
	body := make([]byte, 0, maxText)
	defer func() { secret.Wipe(body) }()
	for _, f := range fields {
		body = append(body, f...)
	}
	check := s.headerCheck()
	for g := range groups {
		if len(body) < (g+1)*(groupDigits+1) {
			return fault.New(fault.Invalid, "the share is incomplete: it ends in group %d of %d", g+1, groups)
		}
		valid := 1
		for i := range groupDigits {
			d, ok := value(body[g*(groupDigits+1)+i])
			valid &= ok
			check = check.add(d)
			s.setDigit(g*groupDigits+i, d)
		}
		d, ok := value(body[g*(groupDigits+1)+groupDigits])
		if valid&ok&subtle.ConstantTimeByteEq(d, byte(check)) != 1 {
			return typingError(g)
		}
	}
	if len(body) > groups*(groupDigits+1) {
		return fault.New(fault.Invalid, "the share has extra characters after its last group")
	}
	return nil
}

func typingError(group int) error {
	if group == 0 {
		return fault.New(fault.Invalid, "there is a typing error in the first group of the share or in the numbers before it")
	}
	return fault.New(fault.Invalid, "there is a typing error in group %d of %d of the share", group+1, groups)
}

func (s *share) setDigit(i int, d byte) {
	if i < tagDigits {
		s.cluster[i] = d
		return
	}
	bit := 5 * (i - tagDigits)
	wide := uint16(d) << (bit % 8)
	s.value[bit/8] |= byte(wide)
	if bit/8+1 < scalarSize {
		s.value[bit/8+1] |= byte(wide >> 8)
	}
}

// digitAt returns bits 5i to 5i+4 of a little-endian number.
func digitAt(b []byte, i int) byte {
	bit := 5 * i
	wide := uint16(b[bit/8])
	if bit/8+1 < len(b) {
		wide |= uint16(b[bit/8+1]) << 8
	}
	return byte(wide>>(bit%8)) & 31
}

// checksum is the polynomial of all digits so far at x in GF(32), modulo x^5+x^2+1. Since x
// generates the field, a single wrong digit and two swapped neighbours always change it.
type checksum byte

func (c checksum) add(digit byte) checksum {
	c <<= 1
	return c ^ (c>>5)*0x25 ^ checksum(digit)
}

func (s *share) headerCheck() (c checksum) {
	for _, b := range fmt.Appendf(nil, "%d-%d", s.generation, s.number) {
		c = c.add(b & 31)
	}
	return c
}

// character and value convert digits without branches and tables, whose timing could tell of the
// share.

func character(digit byte) byte {
	d := int(digit)
	c := '0' + d + subtle.ConstantTimeLessOrEq(10, d)*('a'-'0'-10)
	for _, skipped := range [...]int{18, 20, 22, 27} { // where i, l, o and u would stand
		c += subtle.ConstantTimeLessOrEq(skipped, d)
	}
	return byte(c)
}

func value(char byte) (digit byte, ok int) {
	c := int(char)
	c += 0x20 * (subtle.ConstantTimeLessOrEq('A', c) & subtle.ConstantTimeLessOrEq(c, 'Z'))
	c = subtle.ConstantTimeSelect(subtle.ConstantTimeEq(int32(c), 'o'), '0', c)
	c = subtle.ConstantTimeSelect(subtle.ConstantTimeEq(int32(c), 'i')|subtle.ConstantTimeEq(int32(c), 'l'), '1', c)
	d := c - '0' - subtle.ConstantTimeLessOrEq('a', c)*('a'-'0'-10)
	for _, skipped := range [...]int{'i', 'l', 'o', 'u'} {
		d -= subtle.ConstantTimeLessOrEq(skipped, c)
	}
	digit = byte(d) & 31
	return digit, subtle.ConstantTimeByteEq(character(digit), byte(c))
}
