// Package password makes passwords by rules.
//
// A candidate is drawn evenly from the characters of all rules, and thrown away if it breaks one of
// them. So each password that follows the rules is as likely as any other, and the rules tell an
// attacker nothing but themselves.
package password

import (
	"crypto/rand"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	minLength = 4
	maxLength = 1024
	// maxCharacters is how many a random byte can choose from.
	maxCharacters = 256
	// Rules are refused if a password is not found within a thousand candidates. Later ones get a
	// hundred times that, so that none is ever missing.
	checked, triesToCheck, tries = 10, 1_000, 100_000
)

// Rules say what passwords are like.
type Rules struct {
	Length   int
	Charsets []Charset
}

// Charset has characters of which passwords are made, and says how many of them each has at least.
type Charset struct {
	Characters string
	Least      int
}

// Check refuses rules that say too little, or that hardly any candidate follows.
func (r *Rules) Check() error {
	if r.Length < minLength || r.Length > maxLength {
		return fault.New(fault.Invalid, "length must be between %d and %d", minLength, maxLength)
	}
	for _, c := range r.Charsets {
		if !utf8.ValidString(c.Characters) || c.Characters == "" || slices.ContainsFunc([]rune(c.Characters), func(r rune) bool { return !unicode.IsPrint(r) }) {
			return fault.New(fault.Invalid, "a charset must consist of printable characters")
		}
		if c.Least < 0 || c.Least > r.Length {
			return fault.New(fault.Invalid, "min-chars must be between 0 and the password length")
		}
	}
	if n := len(r.characters()); n == 0 || n > maxCharacters {
		return fault.New(fault.Invalid, "the charsets must have 1 to %d characters in total", maxCharacters)
	}
	for range checked {
		if r.find(triesToCheck) == "" {
			return fault.New(fault.Invalid, "too few passwords satisfy these rules: increase length or lower min-chars")
		}
	}
	return nil
}

// Generate returns a new password. The rules have passed Check.
func (r *Rules) Generate() (string, error) {
	if found := r.find(tries); found != "" {
		return found, nil
	}
	return "", fault.New(fault.Precondition, "cannot generate a password that satisfies the rules; make them less strict")
}

// characters are those of all rules, each once: one that stands in two charsets is no more likely
// than others.
func (r *Rules) characters() []rune {
	var all []rune
	for _, c := range r.Charsets {
		all = append(all, []rune(c.Characters)...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

func (r *Rules) find(tries int) string {
	from := r.characters()
	candidate := make([]rune, r.Length)
	for range tries {
		draw(candidate, from)
		if r.follows(candidate) {
			return string(candidate)
		}
	}
	return ""
}

// draw fills a candidate. Bytes beyond the last whole multiple of the number of characters are
// passed over, or the first ones would come more often.
func draw(candidate, from []rune) {
	whole := 256 - 256%len(from)
	random := make([]byte, len(candidate)+len(candidate)/4+8)
	for i := 0; i < len(candidate); {
		_, _ = rand.Read(random)
		for _, b := range random {
			if int(b) < whole && i < len(candidate) {
				candidate[i] = from[int(b)%len(from)]
				i++
			}
		}
	}
}

func (r *Rules) follows(candidate []rune) bool { return r.Lacking(candidate) == nil }

// Lacking returns a charset of which a password has too few characters, nil if there is none.
func (r *Rules) Lacking(candidate []rune) *Charset {
	for i, c := range r.Charsets {
		n := 0
		for _, of := range candidate {
			if strings.ContainsRune(c.Characters, of) {
				n++
			}
		}
		if n < c.Least {
			return &r.Charsets[i]
		}
	}
	return nil
}
