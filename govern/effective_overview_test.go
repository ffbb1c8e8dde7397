package govern_test

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/govern/effective"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestOverviewEqualsAllSecrets(t *testing.T) {
	t.Parallel()
	seed := testsize.Seed(t)
	for round := range testsize.Rounds(40, 6) {
		w := newAccessWorld(t, seed+uint64(round))
		for _, start := range []string{"r0/", "r0/a", "r1/c/", "x/", "y/"} {
			owner, environment := w.pick("", "team"), w.pick("", "dev", "prod", "test")
			for i := range 24 {
				w.Secret(fmt.Sprint(start, i), owner, environment)
			}
		}
		w.Write("secret/metadata/r0/planned", `{"environment": "staging"}`)
		for _, name := range slices.Sorted(maps.Keys(w.callers)) {
			_, _ = w.callers[name]().Try(engine.Read, "secret/data/"+w.pick("r0/7", "x/7", "y/7"), "") // some are denied
		}
		s, owner := w.Services, w.pick("", "team")
		s.Readers.HandOver(t.Context())
		store := &effective.Store{
			Mounts: s.Mounts, Inventory: s.Inventory, Policies: s.Policies, Identities: s.Identities, Tokens: s.Tokens, Sharing: s.Sharing, Readers: s.Readers, Guard: s.Guard, People: s.People,
		}
		v, _ := s.Host.View()
		overview := func(indexed bool) string {
			g, err := store.Graph(v, w.Node.Now())
			if err == nil && !indexed {
				err = g.IgnoreIndex()
			}
			if err != nil {
				t.Fatal(err)
			}
			crossings, err := g.Crossings()
			count, first, failure := g.Tally(func(l engine.Labels) bool { return l.Owner == "" || l.Environment == "" }, 20)
			if err != nil || failure != nil {
				t.Fatal(err, failure)
			}
			assignments, err := g.Assignments(owner)
			owned, failure := g.CountOwned(owner)
			if err != nil || failure != nil {
				t.Fatal(err, failure)
			}
			text := fmt.Sprintln(crossings, count, assignments, owned)
			for _, x := range first {
				text += fmt.Sprintln(x.Path, x.Labels)
			}
			return text
		}
		if got, want := overview(true), overview(false); got != want {
			t.Fatalf("round %d, with the index:\n%s\nwithout it:\n%s", round, got, want)
		}
	}
}
