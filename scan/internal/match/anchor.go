package match

import (
	"regexp/syntax"
	"slices"
	"strings"
	"unicode/utf8"
)

const (
	// A literal of one byte occurs too often to be worth a search; three bytes are rare enough.
	minLiteral, goodLiteral, maxLiteral = 2, 3, 8
	maxLiterals                         = 32
	// These two characters outside ASCII match "s" and "k" if case is ignored. No credential is
	// spelled with them, so literals do not provide for them.
	longS, kelvin = '\u017f', '\u212a'
)

// anchor is a position inside the matches of an expression at which one of a few literals begins.
type anchor struct {
	literals []string // in lowercase
	before   int      // the most bytes that a match has before the position
	rest     *dfa     // the expression from the position on
}

// anchorsOf returns anchors such that every match contains one, or nil.
func anchorsOf(re *syntax.Regexp) []anchor {
	parts := flatten(re)
	if len(parts) == 1 && parts[0].Op == syntax.OpAlternate {
		var all []anchor
		for _, branch := range parts[0].Sub {
			anchors := anchorsOf(branch)
			if anchors == nil {
				return nil
			}
			all = append(all, anchors...)
		}
		return all
	}
	var best []anchor
	shortest, before := minLiteral-1, 0
	for i, part := range parts {
		rest := &syntax.Regexp{Op: syntax.OpConcat, Sub: parts[i:]}
		literals, _ := prefixes(rest)
		if n := minLength(literals); n > shortest {
			best, shortest = []anchor{{minimal(literals), before, &dfa{expr: rest}}}, n
		}
		width := maxRunes(part)
		if shortest >= goodLiteral || width < 0 {
			break
		}
		before += width * utf8.UTFMax
	}
	return best
}

func flatten(re *syntax.Regexp) (parts []*syntax.Regexp) {
	if re.Op != syntax.OpConcat && re.Op != syntax.OpCapture {
		return []*syntax.Regexp{re}
	}
	for _, sub := range re.Sub {
		parts = append(parts, flatten(sub)...)
	}
	return parts
}

// prefixes returns lowercase strings of which every match begins with one. If whole is true, every
// match is one of them.
func prefixes(re *syntax.Regexp) (literals []string, whole bool) {
	switch re.Op {
	case syntax.OpEmptyMatch, syntax.OpBeginLine, syntax.OpEndLine, syntax.OpBeginText, syntax.OpEndText, syntax.OpWordBoundary, syntax.OpNoWordBoundary:
		return []string{""}, true
	case syntax.OpLiteral:
		if i := slices.IndexFunc(re.Rune, func(r rune) bool { return r >= utf8.RuneSelf }); i >= 0 {
			return []string{strings.ToLower(string(re.Rune[:i]))}, false
		}
		return []string{strings.ToLower(string(re.Rune))}, true
	case syntax.OpCharClass:
		return classPrefixes(re.Rune)
	case syntax.OpCapture:
		return prefixes(re.Sub[0])
	case syntax.OpQuest:
		literals, whole = prefixes(re.Sub[0])
		return append(literals, ""), whole
	case syntax.OpPlus, syntax.OpRepeat:
		if re.Op == syntax.OpPlus || re.Min > 0 {
			literals, _ = prefixes(re.Sub[0])
			return literals, false
		}
	case syntax.OpAlternate:
		whole = true
		for _, sub := range re.Sub {
			more, complete := prefixes(sub)
			literals, whole = append(literals, more...), whole && complete
		}
		return literals, whole
	case syntax.OpConcat:
		return concatPrefixes(re.Sub)
	}
	return []string{""}, false
}

func classPrefixes(ranges []rune) (literals []string, whole bool) {
	for i := 0; i < len(ranges); i += 2 {
		for r := ranges[i]; r <= ranges[i+1]; r++ {
			if r == longS || r == kelvin {
				continue
			}
			if r >= utf8.RuneSelf || len(literals) > 4 {
				return []string{""}, false
			}
			if s := string(lower(byte(r))); !slices.Contains(literals, s) {
				literals = append(literals, s)
			}
		}
	}
	if literals == nil {
		return []string{""}, false
	}
	return literals, true
}

func concatPrefixes(parts []*syntax.Regexp) (literals []string, whole bool) {
	literals = []string{""}
	for _, part := range parts {
		tails, complete := prefixes(part)
		if len(literals)*len(tails) > maxLiterals || minLength(literals) >= maxLiteral {
			return literals, false
		}
		var longer []string
		for _, head := range literals {
			for _, tail := range tails {
				longer = append(longer, head+tail)
			}
		}
		if literals = longer; !complete {
			return literals, false
		}
	}
	return literals, true
}

func minLength(literals []string) int {
	return len(slices.MinFunc(literals, func(a, b string) int { return len(a) - len(b) }))
}

// minimal shortens literals, and drops those that begin with another.
func minimal(literals []string) (kept []string) {
	slices.Sort(literals)
	for _, s := range literals {
		if len(kept) == 0 || !strings.HasPrefix(s, kept[len(kept)-1]) {
			kept = append(kept, s[:min(len(s), maxLiteral)])
		}
	}
	return kept
}

// maxRunes returns the length of the longest match, or -1 if there is no limit.
func maxRunes(re *syntax.Regexp) (n int) {
	switch re.Op {
	case syntax.OpLiteral:
		return len(re.Rune)
	case syntax.OpCharClass, syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		return 1
	case syntax.OpStar, syntax.OpPlus:
		return -1
	}
	for _, sub := range re.Sub {
		width := maxRunes(sub)
		switch {
		case width < 0 || re.Op == syntax.OpRepeat && re.Max < 0:
			return -1
		case re.Op == syntax.OpRepeat:
			n = width * re.Max
		case re.Op == syntax.OpAlternate:
			n = max(n, width)
		default:
			n += width
		}
	}
	return n
}
