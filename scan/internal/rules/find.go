package rules

import (
	"bytes"
	"math"
	"slices"
	"sort"

	"github.com/conclave-secrets/conclave/scan/internal/match"
)

// maxLine is how far a line extends on each side of a match. Minified files have one line.
const maxLine = 4096

// Match is a secret that a rule has found.
type Match struct {
	Rule *Rule
	// Start is where the match begins, and Span is where its secret is. If the secret was encoded,
	// both refer to the encoded text.
	Start int
	match.Span
	Secret []byte
	// Class is set by Conclave's own detectors.
	Class   string
	Decoded bool
	// CommitAllowed is set if an allowlist names the commit. The match is returned nevertheless, so
	// that the secret is not attributed to the next commit that changes the file.
	CommitAllowed bool
	// Suppressed is the reason to count the match instead of reporting it.
	Suppressed string
	// AllowComment is set if the line asks scanners to ignore it.
	AllowComment bool
}

// The reasons for suppressing a match.
const (
	Allowlisted = "allowlist"
	Placeholder = "placeholder"
	Weak        = "weak password"
)

// FindPath returns the matches of the rules that have only a path.
func (s *Set) FindPath(at Place) (found []Match) {
	for _, r := range s.rules {
		if r.regex == nil && r.path != nil && !r.skipReport && r.path.Matches([]byte(at.Path)) {
			m := Match{Rule: r}
			s.Screen(&m, at, nil)
			found = append(found, m)
		}
	}
	return found
}

// Find returns the matches in a text, and in up to depth layers of encoding. Secrets can refer to
// the memory of text.
func (s *Set) Find(at Place, text []byte, depth int) (found []Match) {
	path, skip := []byte(at.Path), make([]bool, len(s.rules))
	for i, r := range s.rules {
		skip[i] = r.regex == nil || r.path != nil && !r.path.Matches(path)
	}
	for l := (&layer{text: text}); l != nil; l, depth = l.decode(), depth-1 {
		p := pass{Set: s, at: at, original: text, layer: l, windows: s.patterns.Search(l.text, skip)}
		for i := range p.windows {
			if r := s.rules[i]; !r.skipReport {
				found = append(found, p.withRequired(r, p.matches(i))...)
			}
		}
		if depth <= 0 {
			break
		}
	}
	return found
}

// pass is the search of one layer.
type pass struct {
	*Set
	at       Place
	original []byte
	layer    *layer
	windows  map[int][]match.Span
}

func (p *pass) matches(rule int) (found []Match) {
	r, text := p.rules[rule], p.layer.text
	windows := slices.DeleteFunc(slices.Clone(p.windows[rule]), func(w match.Span) bool { return !p.layer.isNew(w) })
	for _, groups := range r.regex.Find(text, windows) {
		whole := match.Span{Start: groups[0], End: groups[1]}
		if !p.layer.isNew(whole) {
			continue
		}
		whole.Start = whole.End - len(bytes.TrimLeft(text[whole.Start:whole.End], "\n"))
		whole.End = whole.Start + len(bytes.TrimRight(text[whole.Start:whole.End], "\n"))
		span := r.secretOf(groups, whole)
		m := Match{Rule: r, Secret: text[span.Start:span.End], Decoded: p.layer.parent != nil}
		if r.check != nil {
			var value string
			if value, m.Class, m.Suppressed = r.check(groupTexts(text, groups)); m.Class == "" {
				continue
			}
			m.Secret = []byte(value)
		}
		if len(m.Secret) == 0 || r.entropy != 0 && entropy(m.Secret) <= r.entropy {
			continue
		}
		source := p.layer.origin(whole)
		m.Start, m.Span = source.Start, p.layer.origin(span)
		e := evidence{m.Secret, text[whole.Start:whole.End], lineAround(text, whole)}
		p.applyAllowlists(&m, p.at, e)
		m.AllowComment = hasAllowComment(lineAround(p.original, source))
		found = append(found, m)
	}
	return found
}

// secretOf returns secretGroup, or else the first group that is not empty, or else the match.
func (r *Rule) secretOf(groups []int, whole match.Span) match.Span {
	for g := 1; 2*g < len(groups); g++ {
		if start, end := groups[2*g], groups[2*g+1]; g == r.secretGroup || r.secretGroup == 0 && end > start {
			return match.Span{Start: max(start, 0), End: max(end, 0)}
		}
	}
	return whole
}

func groupTexts(text []byte, groups []int) []string {
	texts := make([]string, len(groups)/2)
	for g := range texts {
		if groups[2*g] >= 0 {
			texts[g] = string(text[groups[2*g]:groups[2*g+1]])
		}
	}
	return texts
}

// Screen applies allowlists and allow comments to a match that a parser has found in text.
func (s *Set) Screen(m *Match, at Place, text []byte) {
	line := lineAround(text, m.Span)
	s.applyAllowlists(m, at, evidence{m.Secret, text[m.Span.Start:m.End], line})
	m.AllowComment = hasAllowComment(line)
}

func (s *Set) applyAllowlists(m *Match, at Place, e evidence) {
	for _, lists := range [][]*allowlist{m.Rule.allowlists, s.allowlists} {
		for _, a := range lists {
			if a.isDefault && m.Rule.Own { // it hides every value that contains "false"
				continue
			}
			allowed, byCommit := a.allows(at, e)
			if allowed && !byCommit {
				m.Suppressed = Allowlisted
				return
			}
			m.CommitAllowed = m.CommitAllowed || allowed
		}
	}
}

func hasAllowComment(line []byte) bool {
	return bytes.Contains(line, []byte("gitleaks:allow")) || bytes.Contains(line, []byte("infisical-scan:ignore"))
}

func lineAround(text []byte, s match.Span) []byte {
	from, to := max(s.Start-maxLine, 0), min(s.End+maxLine, len(text))
	if i := bytes.IndexByte(text[s.End:to], '\n'); i >= 0 {
		to = s.End + i
	}
	return text[from+bytes.LastIndexByte(text[from:s.Start], '\n')+1 : to]
}

// withRequired keeps the matches that have a match of each required rule nearby.
func (p *pass) withRequired(r *Rule, found []Match) []Match {
	if len(found) == 0 || len(r.required) == 0 {
		return found
	}
	lineStarts := []int{0}
	for line := range bytes.Lines(p.original) {
		lineStarts = append(lineStarts, lineStarts[len(lineStarts)-1]+len(line))
	}
	position := func(m Match) (line, column int) {
		line = sort.SearchInts(lineStarts, m.Start+1) - 1
		return line, m.Start - lineStarts[line]
	}
	within := func(limit *int, a, b int) bool { return limit == nil || max(a-b, b-a) <= *limit }
	for _, required := range r.required {
		others := slices.DeleteFunc(p.matches(p.index[required.ID]), func(m Match) bool { return m.Suppressed != "" || m.AllowComment })
		found = slices.DeleteFunc(found, func(m Match) bool {
			line, column := position(m)
			first := sort.Search(len(others), func(i int) bool {
				l, _ := position(others[i])
				return l >= line || within(required.WithinLines, l, line)
			})
			for _, other := range others[first:] {
				if l, c := position(other); !within(required.WithinLines, l, line) {
					break
				} else if within(required.WithinColumns, c, column) {
					return false
				}
			}
			return true
		})
	}
	return found
}

// entropy is the Shannon entropy in bits per byte.
func entropy(secret []byte) (bits float64) {
	var counts [256]int32
	for _, b := range secret {
		counts[b]++
	}
	for _, b := range secret {
		if n := counts[b]; n > 0 {
			p := float64(n) / float64(len(secret))
			bits, counts[b] = bits-p*math.Log2(p), 0
		}
	}
	return bits
}
