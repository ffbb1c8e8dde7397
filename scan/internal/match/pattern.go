package match

import (
	"regexp"
	"regexp/syntax"
	"sync"
	"unicode/utf8"
)

// Pattern is a regular expression that is compiled when a text first needs it.
type Pattern struct {
	tree *syntax.Regexp
	// lead is a leading repetition such as [\w.-]{0,50}?, which makes package regexp 50 times
	// slower. Matches of the body are extended backward instead.
	lead     *syntax.Regexp
	body     *syntax.Regexp
	compiled func() *regexp.Regexp
	anywhere dfa
}

// Parse checks an expression in the syntax of package regexp.
func Parse(expr string) (*Pattern, error) {
	tree, err := syntax.Parse(expr, syntax.Perl)
	if err != nil {
		return nil, err
	}
	p := &Pattern{tree: tree, body: tree}
	if tree.Op == syntax.OpConcat && isLead(tree.Sub[0]) {
		if body := (&syntax.Regexp{Op: syntax.OpConcat, Sub: tree.Sub[1:]}); anchorsOf(body) != nil { // so it has no empty matches
			p.lead, p.body = tree.Sub[0], body
		}
	}
	p.compiled = sync.OnceValue(func() *regexp.Regexp {
		if p.lead != nil {
			return regexp.MustCompile(p.body.String())
		}
		return regexp.MustCompile(expr)
	})
	anything := &syntax.Regexp{Op: syntax.OpStar, Sub: []*syntax.Regexp{{Op: syntax.OpAnyChar}}}
	p.anywhere.expr = &syntax.Regexp{Op: syntax.OpConcat, Sub: []*syntax.Regexp{anything, p.body}}
	return p, nil
}

func isLead(re *syntax.Regexp) bool {
	return re.Op == syntax.OpRepeat && re.Flags&syntax.NonGreedy != 0 && re.Min == 0 && re.Max > 0 && re.Sub[0].Op == syntax.OpCharClass
}

// Groups returns the number of capturing groups.
func (p *Pattern) Groups() int { return p.tree.MaxCap() }

// Matches reports whether a short text, such as a path, contains a match.
func (p *Pattern) Matches(text []byte) bool {
	longest, _ := p.anywhere.run(text)
	return longest >= 0 && p.compiled().Match(text)
}

// Span is a range of bytes.
type Span struct{ Start, End int }

// Find returns the matches in the windows that Set.Search has chosen, in the form of
// regexp.FindAllSubmatchIndex.
func (p *Pattern) Find(text []byte, windows []Span) (matches [][]int) {
	previousEnd := 0
	for _, w := range windows {
		for _, m := range p.compiled().FindAllSubmatchIndex(text[w.Start:w.End], -1) {
			for i := range m {
				if m[i] >= 0 {
					m[i] += w.Start
				}
			}
			for n := 0; p.lead != nil && n < p.lead.Max && m[0] > previousEnd; n++ {
				r, size := utf8.DecodeLastRune(text[previousEnd:m[0]])
				if !inClass(r, p.lead.Sub[0].Rune) {
					break
				}
				m[0] -= size
			}
			matches, previousEnd = append(matches, m), m[1]
		}
	}
	return matches
}

func inClass(r rune, ranges []rune) bool {
	for i := 0; i < len(ranges); i += 2 {
		if ranges[i] <= r && r <= ranges[i+1] {
			return true
		}
	}
	return false
}
