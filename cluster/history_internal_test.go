package cluster

import (
	"testing"

	"github.com/conclave-secrets/conclave/fsm"
)

func TestForkOfTwoHistories(t *testing.T) {
	t.Parallel()
	first := milestone{Index: 3, Term: 2, After: 1, Time: 100}
	second := milestone{Index: 12, Term: 3, After: 10, Time: 200}
	reused := milestone{Index: 12, Term: 3, After: 10, Time: 300}
	long := history{Index: 20, Term: 3, Milestones: []milestone{first, second}}
	var pruned history
	for i := range uint64(keptMilestones) {
		pruned.Milestones = append(pruned.Milestones, milestone{Index: 100 + 2*i, Term: 10 + i, After: 98 + 2*i})
		pruned.Index, pruned.Term = 100+2*i, 10+i
	}
	for name, test := range map[string]struct {
		other history
		fork  uint64 // 0: none
	}{
		"the same":                           {long, 0},
		"empty":                              {history{}, 0},
		"behind, at the end of a term":       {history{10, 2, []milestone{first}}, 0},
		"behind, before the milestone":       {history{11, 3, []milestone{first}}, 0},
		"behind, with an unknown term":       {history{11, 0, []milestone{first}}, 0},
		"so far ahead that nothing overlaps": {pruned, 0},
		"one entry more in the old term":     {history{11, 2, []milestone{first}}, 10},
		"the same term number again":         {history{20, 3, []milestone{first, reused}}, 10},
		"only leaders of an older version":   {history{30, 2, nil}, 1},
	} {
		for _, pair := range [][2]history{{long, test.other}, {test.other, long}} {
			if fork, diverged := forkOf(pair[0], pair[1]); fork != test.fork || diverged != (test.fork != 0) {
				t.Errorf("%s: the fork is %d (%v), not %d", name, fork, diverged, test.fork)
			}
		}
	}
}

func TestOnlyTheNewestMilestonesAreKept(t *testing.T) {
	t.Parallel()
	machine := fsm.New(fsm.Options{})
	const terms = keptMilestones + 20
	for term := uint64(1); term <= terms; term++ {
		s := machine.State()
		if err := ApplyOffline(machine, addMilestone(s, term, s.Index())); err != nil {
			t.Fatal(err)
		}
	}
	kept := milestonesOf(machine.State())
	if len(kept) != keptMilestones || kept[0].Term != 21 || kept[len(kept)-1].Term != terms {
		t.Errorf("%d milestones are kept, from %+v to %+v", len(kept), kept[0], kept[len(kept)-1])
	}
}
