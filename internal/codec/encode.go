package codec

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

// nowhere is the quoting of a value that can be read but not replaced.
const nowhere = "none"

// style is one way to spell a value. Each of its members is optional.
type style struct {
	open, close string
	// escape spells a value, or a part of one.
	escape func(string) string
	// holds reports whether a value, or a part of one, can be spelled.
	holds func(string) bool
	// whole and part are further conditions for a whole value, and for a part of one.
	whole, part func(string) bool
	// otherwise names the style for the whole values that do not fit.
	otherwise string
}

func styleOf(name string) (style, bool) {
	for _, styles := range []map[string]style{shellStyles, yamlStyles, jsonStyles, tomlStyles, iniStyles, propertiesStyles, xmlStyles, phpStyles, loginStyles, nestedStyles, rawStyles} {
		if s, ok := styles[name]; ok {
			return s, true
		}
	}
	if s, ok := restrictedStyle(name); ok {
		return s, true
	}
	return derivedYAMLStyle(name)
}

func (s style) spell(value string) string {
	if s.escape == nil {
		return value
	}
	return s.escape(value)
}

var (
	errQuoting  = errors.New("unknown quoting; use one that the agent's reference lists")
	errValue    = errors.New("this place in the file cannot hold the value; use a value of letters and digits, or change the quoting")
	errINIValue = fmt.Errorf("%w; if the file is adopted, %s", errValue, ReaderAdvice)
)

// Encode spells a value for a place in a file. In "INNER+OUTER", the result is a part of an outer
// value, without the outer quotes. Encode fails if the place cannot hold the value.
func Encode(quoting, value string) (string, error) {
	if !utf8.ValidString(value) || strings.Contains(value, "\x00") {
		return "", errValue
	}
	if isOriginal(quoting, value) {
		return value, nil
	}
	layers := strings.Split(WithoutDigest(quoting), "+")
	if len(layers) > 3 {
		return "", errQuoting
	}
	unfit := errValue
	if isINI(quoting) {
		unfit = errINIValue
	}
	passes := func(test func(string) bool) bool { return test == nil || test(value) }
	for i, name := range layers {
		s, known := styleOf(name)
		if !known {
			return "", errQuoting
		}
		if i > 0 {
			if !passes(s.holds) || !passes(s.part) {
				return "", unfit
			}
			value = s.spell(value)
			continue
		}
		for !passes(s.holds) || !passes(s.whole) {
			if s, known = styleOf(s.otherwise); !known {
				return "", unfit
			}
		}
		value = s.open + s.spell(value) + s.close
	}
	return value, nil
}

// Rejects reports whether a place cannot hold a value. It is false for an unknown quoting, which a
// later release may have recorded.
func Rejects(quoting, value string) bool {
	_, err := Encode(quoting, value)
	return errors.Is(err, errValue)
}

func replacing(pairs ...string) func(string) string { return strings.NewReplacer(pairs...).Replace }

func isUnprintable(r rune) bool { return !unicode.IsPrint(r) }

// without accepts printable values that have none of the characters.
func without(characters string) func(string) bool {
	return func(v string) bool {
		return !strings.ContainsAny(v, characters) && !strings.ContainsFunc(v, isUnprintable)
	}
}

func all(tests ...func(string) bool) func(string) bool {
	return func(v string) bool {
		return !slices.ContainsFunc(tests, func(test func(string) bool) bool { return !test(v) })
	}
}

func matching(pattern string) func(string) bool { return lazyregexp.New(pattern).MatchString }

func avoiding(pattern string) func(string) bool {
	matches := matching(pattern)
	return func(v string) bool { return !matches(v) }
}

func isTrimmed(v string) bool { return v == strings.TrimSpace(v) }

func isSet(v string) bool { return v != "" }

func isASCII(v string) bool { return !strings.ContainsFunc(v, isNotASCII) }

func isNotASCII(r rune) bool { return r > unicode.MaxASCII }

// backslashed escapes as JSON, YAML, TOML and Java do. It puts a backslash before the marked
// characters, and uses \u for unprintable ones and for those that numeric selects.
func backslashed(marked string, numeric func(rune) bool) func(string) string {
	return func(v string) string {
		var b []byte
		for _, r := range v {
			switch i := strings.IndexRune("\\\n\r\t\f", r); {
			case i >= 0:
				b = append(b, '\\', `\nrtf`[i])
			case strings.ContainsRune(marked, r):
				b = utf8.AppendRune(append(b, '\\'), r)
			case r <= 0xffff && isUnprintable(r) || numeric != nil && numeric(r):
				for _, unit := range utf16.AppendRune(nil, r) {
					b = fmt.Appendf(b, `\u%04x`, unit)
				}
			default:
				b = utf8.AppendRune(b, r)
			}
		}
		return string(b)
	}
}
