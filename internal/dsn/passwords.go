package dsn

import (
	"cmp"
	"slices"
	"strings"

	"github.com/conclave-secrets/conclave/internal/lazyregexp"
)

var (
	// Cleaning a path leaves one slash after the scheme. A password with an unescaped slash is
	// recognized unless it starts like a port.
	inURL = lazyregexp.New(`://?[^/:\s\[]*:([^/\s]+|(?:/|\d*[^\d/\s",])[^\s"@]*)@`)
	// inMySQL has the scheme, the password and the network. A later word of the password has no
	// colon, because that word would be the login.
	inMySQL = lazyregexp.New(`[^\s":]:(//[^\s:/]*:)?(\S+(?: +[^\s:]+)*)@((?:tcp|unix)\(|[\w+-]*\([^()]*\)/|(?:tcp|unix)?/(?:[^/]|$))`)

	inQuotes = lazyregexp.New(`^(?:'(?:[^'\\\n]|\\.)*'|'[^'\n]*'|"(?:[^"\\\n]|\\.)*")`)
	// afterPlain is what can follow an unquoted value. Its first group is an escape, and its second
	// the start of another pair. Otherwise it is whitespace, or the end of an enclosing string.
	afterPlain = lazyregexp.New(`(\\[\\ ])|((?:&amp;|[;&,])[\w.-]+=|;(?:[A-Z][a-z]+|user|data|initial) \w)|\s|(?:["';,]+|":)(?:\s|$)|;?"(?:,"|[}\]]|/?>)`)
)

// Placeholder stands for the password in the URL of a database connection.
const Placeholder = "{{password}}"

// Found is a password in a text. If its end is a guess, Text is the shortest reading, and End is
// that of the longest.
type Found struct {
	Value
	// Spaced is true for "password = VALUE" outside a whole connection string, which is more often
	// a line of a file or a program.
	Spaced bool
}

// Passwords returns the passwords of the connection strings anywhere in a text, in order and
// without overlaps. They are exact only if the whole text is a connection string. It takes linear
// time, and runs no pattern on a text without a login or a password's key.
func Passwords(text string) []Found {
	guesses, mayBeWhole := assigned(text), false
	if strings.IndexByte(text, '@') >= 0 && strings.IndexByte(text, ':') >= 0 {
		if strings.Contains(text, ":/") {
			guesses, mayBeWhole = append(guesses, inURLs(text)...), true
		}
		if mayHaveNetwork(text) {
			guesses, mayBeWhole = append(guesses, inMySQLNames(text)...), true
		}
	}
	if guesses == nil && !mayBeWhole {
		return nil
	}
	var all []Found
	for _, s := range Split(text).Settings {
		if s.Text != "" && s.isPassword() {
			all = append(all, Found{Value: s.Value})
		}
	}
	return merged(append(all, outside(all, guesses)...))
}

func mayHaveNetwork(text string) bool {
	return slices.ContainsFunc([]string{")/", "@/", "@tcp", "@unix"}, func(part string) bool { return strings.Contains(text, part) })
}

// outside returns the guesses that overlap none of the exact passwords, which are in order.
func outside(whole, guesses []Found) []Found {
	return slices.DeleteFunc(guesses, func(g Found) bool {
		i, _ := slices.BinarySearchFunc(whole, g.Start+1, func(f Found, end int) int { return f.End - end })
		return i < len(whole) && whole[i].Exact && whole[i].Start < g.End
	})
}

// merged extends each password over the later ones that overlap it.
func merged(all []Found) (kept []Found) {
	slices.SortStableFunc(all, func(a, b Found) int { return cmp.Or(a.Start-b.Start, b.End-a.End) })
	for _, f := range all {
		if last := len(kept) - 1; last >= 0 && f.Start < kept[last].End {
			kept[last].End = max(kept[last].End, f.End)
		} else {
			kept = append(kept, f)
		}
	}
	return kept
}

func guess(text string, start, end int, isEncoded bool) Found {
	v := Value{Start: start, End: end, Text: text[start:end]}
	if isEncoded {
		v.Text = unescape(v.Text)
	}
	return Found{Value: v}
}

func inURLs(text string) (all []Found) {
	for _, m := range inURL.FindAllStringSubmatchIndex(text, -1) {
		all = append(all, guess(text, m[2], m[3], true))
	}
	return all
}

func inMySQLNames(text string) (all []Found) {
	for _, m := range inMySQL.FindAllStringSubmatchIndex(text, -1) {
		hasAddress := strings.Contains(text[m[6]:m[7]], "(")
		isUserOfURL := m[2] < 0 && strings.HasPrefix(text[m[4]:], "//") && (!hasAddress || strings.HasSuffix(text[:m[4]+2], migrateScheme))
		if !isUserOfURL {
			all = append(all, guess(text, m[4], m[5], m[2] >= 0))
		}
	}
	return all
}

// assigned returns the values of keys that end in "password" or "pwd".
func assigned(text string) (all []Found) {
	for at := 0; ; {
		n := strings.IndexByte(text[at:], '=')
		if n < 0 {
			return all
		}
		before := text[at : at+n]
		at += n + 1
		key := strings.TrimRight(before, " \t")
		if !hasSuffixFold(key, "password") && !hasSuffixFold(key, "pwd") {
			continue
		}
		start := len(text) - len(strings.TrimLeft(text[at:], " \t"))
		var f Found
		if quoted := inQuotes.FindString(text[start:]); quoted != "" {
			f = guess(text, start+1, start+len(quoted)-1, false)
			f.Quote = quoted[0]
		} else {
			f = plain(text, start, separatorBefore(key))
		}
		f.Spaced = len(key) < len(before) || start > at
		if f.End > f.Start {
			all = append(all, f)
		}
		at = f.End
	}
}

func hasSuffixFold(text, suffix string) bool {
	return len(text) >= len(suffix) && strings.EqualFold(text[len(text)-len(suffix):], suffix)
}

// separatorBefore returns the "&", ";" or "," that precedes the key at the end of a text, or 0.
func separatorBefore(text string) byte {
	switch i := strings.LastIndexAny(text, "?&;, \t\n"); {
	case i < 0:
	case text[i] == '?', strings.HasSuffix(text[:i+1], "&amp;"):
		return '&'
	case text[i] > ' ':
		return text[i]
	}
	return 0
}

// plain reads an unquoted value. Only the separator that precedes its key is sure to end it.
func plain(text string, start int, separator byte) Found {
	shortest, end := len(text), len(text)
	for at := start; ; {
		m := afterPlain().FindStringSubmatchIndex(text[at:])
		if m == nil {
			break
		}
		isEscape, isPair := m[2] >= 0, m[4] >= 0
		if !isEscape {
			shortest = min(shortest, at+m[0])
		}
		if !isEscape && (!isPair || text[at+m[0]] == separator) {
			end = at + m[0]
			break
		}
		at += m[0] + 1
		if isEscape {
			at++
		}
	}
	f := guess(text, start, shortest, separator == '&')
	f.End = end
	return f
}
