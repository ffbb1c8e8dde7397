package rules

import (
	"bytes"
	"math/rand/v2"
	"reflect"
	"regexp"
	"regexp/syntax"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/scan/internal/match"
)

// sample writes a random text that an expression matches, apart from its assertions.
func sample(b *bytes.Buffer, re *syntax.Regexp, random *rand.Rand) {
	times := 1
	switch re.Op {
	case syntax.OpLiteral:
		b.WriteString(string(re.Rune))
	case syntax.OpAnyChar, syntax.OpAnyCharNotNL:
		b.WriteByte("a1 -"[random.IntN(4)])
	case syntax.OpCharClass:
		i := 2 * random.IntN(len(re.Rune)/2)
		if re.Rune[i] > '~' {
			i = 0
		}
		b.WriteRune(re.Rune[i] + random.Int32N(max(min(re.Rune[i+1], '~')-re.Rune[i], 0)+1))
	case syntax.OpAlternate:
		sample(b, re.Sub[random.IntN(len(re.Sub))], random)
		return
	case syntax.OpStar, syntax.OpQuest:
		times = random.IntN(2)
	case syntax.OpRepeat:
		if times = re.Min + random.IntN(4); re.Max >= 0 {
			times = min(times, re.Max)
		}
	}
	for range times {
		for _, sub := range re.Sub {
			sample(b, sub, random)
		}
	}
}

// Each default rule finds in its windows what package regexp finds in the whole text.
func TestDefaultRulesEqualPackageRegexp(t *testing.T) {
	t.Parallel()
	file, err := Default()
	if err != nil {
		t.Fatal(err)
	}
	set, err := Compile(file, nil)
	if err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(1, 2))
	for i, spec := range file.Rules {
		if spec.Regex == "" {
			continue
		}
		tree, _ := syntax.Parse(spec.Regex, syntax.Perl)
		text := bytes.NewBufferString(strings.Join(spec.Keywords, " "))
		for n := range testsize.Rounds(300, 8) {
			text.WriteString([]string{" ", "\n", " ", "", "\"", "é", "x_"}[n%7])
			sample(text, tree, random)
		}
		skip := slices.Repeat([]bool{true}, len(set.rules))
		skip[i] = false
		got := set.rules[i].regex.Find(text.Bytes(), set.patterns.Search(text.Bytes(), skip)[i])
		if want := regexp.MustCompile(spec.Regex).FindAllSubmatchIndex(text.Bytes(), -1); want == nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %v, want %v", spec.ID, got, want)
		}
	}
}

func FuzzConfiguration(f *testing.F) {
	f.Add([]byte("[[rules]]\nid = 'a'\nregex = '(a)|b'\nsecretGroup = 1\nrequired = [{id = 'a', withinLines = 0}]\n[allowlist]\nstopwords = ['é']"), []byte("a\nb"))
	f.Fuzz(func(_ *testing.T, config, text []byte) {
		if file, err := parseFile(config); err == nil {
			if set, err := Compile(file, nil); err == nil {
				set.Find(Place{Path: "a"}, text, 2)
			}
		}
	})
}

func FuzzDecoding(f *testing.F) {
	f.Add([]byte(`%41%42 \\u0043 U+0044 U+0045 c29tZSBwbGFpbiB0ZXh0JTQx== ` + strings.Repeat("41", 16)))
	f.Fuzz(func(t *testing.T, text []byte) {
		decodeEscapes(text, "%", 2)
		decodeHex(text)
		decodeBase64(text)
		decodeRuns(text)
		for l := (&layer{text: text}).decode(); l != nil; l = l.decode() {
			for i := range len(l.text) + 1 {
				if s := l.origin(match.Span{Start: i, End: min(i+3, len(l.text))}); s.Start < 0 || s.Start > s.End || s.End > len(text) {
					t.Fatalf("offset %d comes from %v", i, s)
				}
			}
		}
	})
}
