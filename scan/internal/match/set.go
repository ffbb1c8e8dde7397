package match

import (
	"slices"
	"unicode/utf8"
)

// Member is a pattern of a Set.
type Member struct {
	Pattern *Pattern
	// Keywords restrict the pattern to texts that contain one of them, in any case.
	Keywords []string
}

// Set searches for the matches of many patterns. It is safe for concurrent use.
type Set struct {
	members []Member
	// unanchored has the DFA of each pattern that has no literal.
	unanchored []*dfa
	automaton  *Automaton
	words      []word
}

// word is a keyword of a member, or a literal of one of its anchors.
type word struct {
	member, length int
	anchor         *anchor
}

// NewSet analyzes the patterns. A member without a pattern never matches.
func NewSet(members []Member) *Set {
	s := &Set{members: members, unanchored: make([]*dfa, len(members))}
	var texts []string
	for i, m := range members {
		if m.Pattern == nil {
			continue
		}
		for _, keyword := range m.Keywords {
			texts, s.words = append(texts, keyword), append(s.words, word{member: i})
		}
		anchors := anchorsOf(m.Pattern.body)
		if anchors == nil {
			s.unanchored[i] = &dfa{expr: m.Pattern.body}
		}
		for _, a := range anchors {
			for _, literal := range a.literals {
				texts, s.words = append(texts, literal), append(s.words, word{i, len(literal), &a})
			}
		}
	}
	s.automaton = NewAutomaton(texts)
	return s
}

// Search returns the windows in which members can match, by the member's index. It leaves out the
// members that are marked in skip.
func (s *Set) Search(text []byte, skip []bool) map[int][]Span {
	windows := map[int][]Span{}
	hasKeyword, read := make([]bool, len(s.members)), make([]int, len(s.members))
	// A DFA that reads far from every hit would take quadratic time.
	budget := 2*len(text) + 1024
	s.automaton.Each(text, func(i, end int) {
		w := &s.words[i]
		if w.anchor == nil {
			hasKeyword[w.member] = true
			return
		}
		if skip[w.member] || read[w.member] > budget {
			return
		}
		at := end - w.length
		longest, n := w.anchor.rest.run(text[at:])
		if read[w.member] += n; longest >= 0 {
			windows[w.member] = append(windows[w.member], widen(text, at-w.anchor.before, at+longest))
		}
	})
	for i, m := range s.members {
		switch {
		case m.Pattern == nil:
		case skip[i] || len(m.Keywords) > 0 && !hasKeyword[i]:
			delete(windows, i)
		case read[i] > budget:
			windows[i] = []Span{{0, len(text)}}
		case s.unanchored[i] != nil:
			if spans := tryEverywhere(s.unanchored[i], text); spans != nil {
				windows[i] = spans
			}
		}
	}
	for i, spans := range windows {
		windows[i] = merge(spans)
	}
	return windows
}

// tryEverywhere runs a DFA from each position, as long as that is cheaper than package regexp.
func tryEverywhere(d *dfa, text []byte) (spans []Span) {
	budget := 32*len(text) + 1024
	for at := range len(text) + 1 {
		longest, read := d.run(text[at:])
		if budget -= read; budget < 0 {
			return []Span{{0, len(text)}}
		}
		if longest < 0 {
			continue
		}
		if w, n := widen(text, at, at+longest), len(spans); n > 0 && w.Start <= spans[n-1].End {
			spans[n-1].End = max(spans[n-1].End, w.End)
		} else {
			spans = append(spans, w)
		}
	}
	return spans
}

// widen adds a character on each side. No match can touch the edge of such a window, so assertions
// such as \b and $ see the same neighbors as in the whole text.
func widen(text []byte, start, end int) Span {
	start, end = max(start-1, 0), min(end+1, len(text))
	for n := 1; n < utf8.UTFMax && start > 0 && !utf8.RuneStart(text[start]); n++ {
		start--
	}
	for n := 1; n < utf8.UTFMax && end < len(text) && !utf8.RuneStart(text[end]); n++ {
		end++
	}
	return Span{start, end}
}

func merge(spans []Span) []Span {
	slices.SortFunc(spans, func(a, b Span) int { return a.Start - b.Start })
	merged := spans[:1]
	for _, s := range spans[1:] {
		if last := &merged[len(merged)-1]; s.Start <= last.End {
			last.End = max(last.End, s.End)
		} else {
			merged = append(merged, s)
		}
	}
	return merged
}
