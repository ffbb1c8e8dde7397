package match

import (
	"math/rand/v2"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// expressions have each feature that the analysis treats in its own way.
var expressions = []string{
	`(?i)[\w.-]{0,5}?(?:key|(?-i:[Aa]pi))[ a-z]{0,3}=\s{0,2}([a-z0-9]{2,9})(?:[\s;]|$)`,
	`\b(sk[0-9]{2})\b`, `^ab+`, `(?m)^ab.*$`, `ab$`, `\Bab\B`, `(?i)sk`, `(?:^|[ =])(\w{2}\d=a)(?:$| )`,
	`ab(?s:.){2,}?;;`, `key.{0,3}é|\bapi(.)`, `é.?key`, `[^a]{1,3}ab`, `\d+=`, `a*`, `(?:ab)?(?:ke)+y`, `(?i)ékey`,
	`[a-z]{0,3}?\bkey`, `[a-z]{0,3}?\d*`, `[^\x00-\x{10ffff}]ab`,
}

// compare checks a Set against package regexp on the whole text.
func compare(t *testing.T, exprs []string, texts func(yield func(string) bool)) {
	t.Helper()
	var members []Member
	var oracles []*regexp.Regexp
	for _, expr := range exprs {
		p, err := Parse(expr)
		if err != nil {
			return
		}
		members, oracles = append(members, Member{Pattern: p}), append(oracles, regexp.MustCompile(expr))
	}
	set := NewSet(members)
	for text := range texts {
		windows := set.Search([]byte(text), make([]bool, len(members)))
		for i, m := range members {
			got, want := m.Pattern.Find([]byte(text), windows[i]), oracles[i].FindAllSubmatchIndex([]byte(text), -1)
			if !reflect.DeepEqual(got, want) {
				t.Fatalf("%s in %q: got %v, want %v", exprs[i], text, got, want)
			}
			if m.Pattern.Matches([]byte(text)) != (want != nil) {
				t.Fatalf("%s in %q: Matches is wrong", exprs[i], text)
			}
		}
	}
}

func TestSetEqualsPackageRegexp(t *testing.T) {
	t.Parallel()
	pieces := strings.Split("key|KEY|Api|API|ab|b|sk|SK|1|23|=|=a| |\n|;|;;|é|É|\xc3|\x80|x|.|-|key=ab12", "|")
	random := rand.New(rand.NewPCG(1, 2))
	compare(t, expressions, func(yield func(string) bool) {
		for range testsize.Rounds(200_000, 3000) {
			var b strings.Builder
			for range random.IntN(24) {
				b.WriteString(pieces[random.IntN(len(pieces))])
			}
			yield(b.String())
		}
	})
}

// Each hit makes the DFA read to the end of the text, until the budget stops it.
func TestManyOpenMatchesTakeOneWindow(t *testing.T) {
	t.Parallel()
	p, _ := Parse(`begin(?s:.)*?end`)
	text := []byte(strings.Repeat("begin ", 200_000))
	if got := NewSet([]Member{{Pattern: p}}).Search(text, []bool{false})[0]; !reflect.DeepEqual(got, []Span{{0, len(text)}}) {
		t.Fatalf("got %d windows", len(got))
	}
}

func TestDFAStartsOverAtItsLimit(t *testing.T) {
	t.Parallel()
	random, text := rand.New(rand.NewPCG(1, 2)), make([]byte, 3*maxStates)
	for i := range text {
		text[i] = "ab"[random.IntN(2)]
	}
	p, _ := Parse(`a[ab]{20}c`)
	if p.Matches(text) || !p.Matches(append(text, "abbbbbbbbbbbbbbbbbbbbc"...)) || len(p.anywhere.states) > maxStates {
		t.Fatalf("wrong result, or too many states: %d", len(p.anywhere.states))
	}
}

func FuzzPattern(f *testing.F) {
	for _, expr := range expressions {
		f.Add(expr, "my_key = ab12; sk12 abb\né key")
	}
	f.Fuzz(func(t *testing.T, expr, text string) {
		if _, err := Parse(expr); err == nil && len(expr) < 200 && !strings.ContainsAny(text, string([]rune{longS, kelvin})) {
			compare(t, []string{expr}, func(yield func(string) bool) { yield(text) })
		}
	})
}
