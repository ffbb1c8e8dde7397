package variables

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/fingerprint"
	"github.com/conclave-secrets/conclave/internal/reference"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// Whatever the plain comparison can find in a text must pass the sieve for that value.
func TestSievePassesEveryMatch(t *testing.T) {
	t.Parallel()
	words := strings.Fields(`postgres://app: https://host/ jdbc:oracle:thin: @db @tcp(db)/ /orders :5432: ?password= &pwd= password= token= secret_key: url=
		Ab3Cd4Ef5Gh6 Zy9Xw8Vu7Ts6Rq5Po4Nm3 true null 0x1F 1_000 007 1e3 2020-01-02 a b : = + & , ? @ / . - _`)
	escapes := []string{"%41", "%", " ", "\n", `\`, `\n`, `"`, "'", "''", ";", "{", "}", "<a>", "</a>", "&amp;", "$", "#", "Bearer "}
	random, literal := rand.New(rand.NewPCG(testsize.Seed(t), 0)), 0
	for range testsize.Rounds(300_000, 4000) {
		var text []byte
		for range 1 + random.IntN(7) {
			from := words
			if random.IntN(12) == 0 {
				from = escapes
			}
			text = append(text, from[random.IntN(len(from))]...)
		}
		text = fingerprint.Normalized(text)
		values, _ := reference.Classify("PASSWORD", text, "")
		var compared [][]byte
		new(Copy).match(append(values, text), func(value []byte) bool {
			compared = append(compared, slices.Clone(value))
			return false
		})
		for _, value := range compared {
			s := sieveOf([][]byte{value})
			if !s.passes(text) {
				t.Fatalf("%q matches in %q, which does not pass", value, text)
			}
			if s.needles.canBeFoundIn(text) {
				literal++
			}
		}
		if sieveOf([][]byte{[]byte("not in any text")}).passes(text) {
			t.Fatalf("%q passes without a match", text)
		}
	}
	if literal < 1000 {
		t.Errorf("only %d values were found without decoding", literal)
	}
}
