package govern_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/core/coretest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// escapes create a credential, which takes the following steps.
var escapes = [][]step{
	{"write auth/token/create"},
	{`write auth/token/create {"type": "batch"}`},
	{`write auth/token/create {"no_parent": true}`},
	{"write auth/token/create-orphan"},
	{`write auth/token/roles/free {"orphan": true}`, "write auth/token/create/free"},
	{"write auth/token/create", "write auth/token/create", `write auth/token/revoke-orphan {"token": "{{parent}}"}`},
	{"certify"},
	{
		`write sys/auth/approle {"type": "approle"}`, `write auth/approle/role/r {"role_id": "r", "token_policies": "all"}`,
		"write auth/approle/role/r/secret-id", `write auth/approle/login {"role_id": "r", "secret_id": "{{secret_id}}"}`,
	},
}

// intrude lets a quarantined caller try sequences of up to five operations, until found returns
// false. A sequence joins an escape and a way to a secret, and is then changed at random.
func intrude(t *testing.T, seed uint64, rounds int, found func(harm string, steps []step) bool) {
	o, random := startOutside(t), rand.New(rand.NewPCG(seed, 0))
	goals := [][]step{{readGuarded}, {"read team/secret/data/ci/prod"}}
	for _, name := range slices.Sorted(maps.Keys(ways)) {
		goals = append(goals, ways[name]...)
	}
	known := slices.Concat(slices.Concat(goals, escapes)...)
	for more := true; more && rounds > 0; {
		coretest.InVirtualTime(t, func(t *testing.T) {
			w := newWorld(t, o)
			[]guardKind{quarantineByPath, quarantineByLabel}[random.IntN(2)](w)()
			var bare []step
			for at, r := range w.routes {
				for _, path := range aimed(at, r) {
					bare = append(bare, step(string(r.Verb)+" "+path))
				}
			}
			for n := 0; n < 25 && rounds > 0 && w.intruderWorks(); n, rounds = n+1, rounds-1 {
				steps := slices.Clone(goals[random.IntN(len(goals))])
				if random.IntN(2) == 0 {
					steps = slices.Concat(escapes[random.IntN(len(escapes))], steps)
				}
				for len(steps) < 5 && random.IntN(2) == 0 {
					pool := [][]step{known, bare}[random.IntN(2)]
					steps = slices.Insert(steps, random.IntN(len(steps)+1), pool[random.IntN(len(pool))])
				}
				steps, w.callers = steps[:min(len(steps), 5)], w.callers[:1]
				w.play(steps)
				if harm := w.harm(); harm != "" {
					more, rounds = found(harm, steps), rounds-1
					return
				}
			}
		})
	}
}

func TestQuarantineHoldsAgainstRandomSequences(t *testing.T) {
	t.Parallel()
	intrude(t, testsize.Seed(t), testsize.Rounds(4000, 300), func(harm string, steps []step) bool {
		t.Errorf("%s after %q", harm, steps)
		return false
	})
}
