package inventory

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestTreeEqualsAMap(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(testsize.Seed(t), 0))
	traits := []*Traits{nil, {}, {Marked: true}}
	root, model := newLeaf(nil), map[string]Row{}
	for round := range testsize.Rounds(2000, 60) {
		var changes []Row
		step, kinds := 1+random.IntN(2)*random.IntN(300), 1+random.IntN(3)
		for i := random.IntN(6000); i < 6000; i += step {
			r := Row{Name: fmt.Sprintf("%04d", i), Traits: traits[random.IntN(kinds)], due: 1000 + int64(random.IntN(3))*86_400_000, until: int64(random.IntN(1000))}
			if changes, model[r.Name] = append(changes, r), r; r.Traits == nil {
				delete(model, r.Name)
			}
		}
		root = root.with(changes)

		prefix, after := fmt.Sprintf("%04d", random.IntN(6000))[:random.IntN(5)], fmt.Sprintf("%04d", random.IntN(2000))
		selects := func(g *Group) Match { return min(AllIf(g.Traits.Marked), g.Below("m/", "m/"+prefix)) }
		type result struct {
			rows, outdated []string
			count          int
			days           [3]int32
		}
		got, want, table := result{outdated: root.appendOutdated(nil, 5)}, result{}, &Table{root: root}
		for g := range table.Rows(after, selects) {
			got.rows = append(got.rows, g.First.Name)
		}
		for g := range table.Groups(selects) {
			got.count += g.Count
			for _, d := range g.DueDays {
				got.days[d.Day] += d.Count
			}
		}
		for _, name := range slices.Sorted(maps.Keys(model)) {
			if model[name].until <= 5 {
				want.outdated = append(want.outdated, name)
			}
			if r := model[name]; r.Traits.Marked && strings.HasPrefix(name, prefix) {
				want.days[r.due/86_400_000]++
				if want.count++; name > after {
					want.rows = append(want.rows, name)
				}
			}
		}
		if root.count != len(model) || !reflect.DeepEqual(got, want) {
			t.Fatalf("round %d: the tree has %d rows and gives %v; want %d and %v", round, root.count, got, len(model), want)
		}
	}
}

func TestTallyVisitsFewGroups(t *testing.T) {
	t.Parallel()
	rows, usual := make([]Row, 100_000), new(Traits)
	for i := range rows {
		rows[i] = Row{Name: fmt.Sprintf("%06d", i), Traits: usual}
	}
	rows[77_777].Traits = &Traits{Marked: true}
	visited := 0
	count, first := (&Table{root: newLeaf(nil).with(rows)}).Tally(func(t *Traits) bool { visited++; return t.Marked }, 20)
	if count != 1 || first[0].Name != "077777" || visited > 200 {
		t.Errorf("found %d rows in %d steps, want 1 in at most 200", count, visited)
	}
}

func TestTrigramsRuleOutBranches(t *testing.T) {
	t.Parallel()
	rows, usual := make([]Row, 100_000), new(Traits)
	for i := range rows {
		rows[i] = Row{Name: fmt.Sprintf("%06d", i), Traits: usual}
	}
	rows[777].Name += "/Stripe"
	rows[77_777].details = &details{names: []string{"STRIPE.example"}}
	var left []string
	for g := range (&Table{root: newLeaf(nil).with(rows)}).Rows("", func(g *Group) Match { return AllIf(g.MayContain("stripe")) }) {
		left = append(left, g.First.Name)
	}
	if !slices.Contains(left, "000777/Stripe") || !slices.Contains(left, "077777") || len(left) > 2*fanout*leafSize {
		t.Errorf("%d rows are left, want those of the two branches with a match", len(left))
	}
}
