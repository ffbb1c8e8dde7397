package password

import (
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	lower  = "abcdefghijklmnopqrstuvwxyz"
	digits = "0123456789"
)

func TestPasswordsFollowTheRules(t *testing.T) {
	t.Parallel()
	for _, r := range []Rules{
		{Length: 20, Charsets: []Charset{{lower, 1}, {strings.ToUpper(lower), 1}, {digits, 1}, {"!@#$%^&*", 1}}},
		{Length: 8, Charsets: []Charset{{lower, 0}, {digits, 5}}},
		{Length: 4, Charsets: []Charset{{"a", 4}}},
		{Length: 12, Charsets: []Charset{{"äöü€", 6}, {"üß", 2}}},
	} {
		if err := r.Check(); err != nil {
			t.Errorf("%v: %v", r, err)
			continue
		}
		for range 200 {
			made, err := r.Generate()
			if err != nil {
				t.Fatal(err)
			}
			if utf8.RuneCountInString(made) != r.Length {
				t.Errorf("%q has not %d characters", made, r.Length)
			}
			for _, c := range r.Charsets {
				if n := strings.Count(strings.Map(func(r rune) rune {
					if strings.ContainsRune(c.Characters, r) {
						return '+'
					}
					return '-'
				}, made), "+"); n < c.Least {
					t.Errorf("%q has %d of %q", made, n, c.Characters)
				}
			}
		}
	}
}

func TestRulesThatAreRefused(t *testing.T) {
	t.Parallel()
	for name, r := range map[string]Rules{
		"no charset":         {Length: 20},
		"too short":          {Length: 3, Charsets: []Charset{{lower, 0}}},
		"too long":           {Length: 5000, Charsets: []Charset{{lower, 0}}},
		"an empty charset":   {Length: 20, Charsets: []Charset{{lower, 0}, {"", 0}}},
		"a control sign":     {Length: 20, Charsets: []Charset{{"ab\n", 0}}},
		"more than fit":      {Length: 8, Charsets: []Charset{{lower, 5}, {digits, 5}}},
		"more than can be":   {Length: 8, Charsets: []Charset{{lower, 9}}},
		"less than nothing":  {Length: 8, Charsets: []Charset{{lower, -1}}},
		"one in ten million": {Length: 8, Charsets: []Charset{{lower, 0}, {digits, 0}, {"!", 5}}},
	} {
		if r.Check() == nil {
			t.Errorf("%s is allowed", name)
		}
	}
}

// Each character comes as often as any other, whatever charsets it stands in. The bound is 7
// standard deviations.
func TestCharactersAreDrawnEvenly(t *testing.T) {
	t.Parallel()
	const n = 200_000
	r := Rules{Length: 1000, Charsets: []Charset{{lower + "ABC", 0}, {"ABC" + digits, 0}}}
	counts, from := map[rune]int{}, r.characters()
	for range n / r.Length {
		for _, c := range r.find(1) {
			counts[c]++
		}
	}
	mean := float64(n) / float64(len(from))
	for _, c := range from {
		if off := float64(counts[c]) - mean; off*off > 49*mean {
			t.Errorf("%q came %d times of %d, not about %.0f", c, counts[c], n, mean)
		}
	}
}
