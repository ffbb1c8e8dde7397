package fitness

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// allFacts returns each combination.
func allFacts() (all []Facts) {
	for bits := range 1 << 8 {
		is := func(bit int) bool { return bits>>bit&1 == 1 }
		for _, format := range []uint32{0, 6, 7, 8} {
			all = append(all, Facts{
				IsRemoved: is(0), HasVote: is(1), HasOtherHistory: is(2), IsUnready: is(3), IsReplica: is(4), HasFullDisk: is(5), HasYielded: is(6),
				Format: format, CommittedFormat: 7, OldestFormat: 7, HasSlowDisk: is(7),
			})
		}
	}
	return all
}

func TestOnlyFactsReject(t *testing.T) {
	for _, f := range allFacts() {
		got := Of(f)
		want := Verdict{Reason: got.Reason, MayConnect: !f.IsRemoved || f.HasVote}
		want.MayReplicate = want.MayConnect && !f.HasOtherHistory
		want.MayProbe = want.MayReplicate && f.Format != 6
		want.MayServe = want.MayProbe && !f.IsRemoved
		if got != want {
			t.Fatalf("%+v has the verdict %+v instead of %+v", f, got, want)
		}
	}
}

// Once the format is committed, two restored old nodes that were shut out could elect each other.
func TestOldNodesAreShutOutOnlyBelowTheOldestFormat(t *testing.T) {
	for _, x := range []struct {
		declared, committed uint32
		want                Reason
	}{{6, 1, Unsupported}, {6, 6, Unsupported}, {6, 7, Outdated}, {7, 6, Fit}, {0, 6, Fit}} {
		got := Of(Facts{Format: x.declared, CommittedFormat: x.committed, OldestFormat: 7})
		if got.Reason != x.want || got.MayReplicate == (x.want == Unsupported) {
			t.Errorf("%+v has the verdict %+v", x, got)
		}
	}
}

func TestNoLeaderYieldsToAMemberThatCannotServe(t *testing.T) {
	voters := allFacts()
	for _, leader := range slices.DeleteFunc(allFacts(), func(f Facts) bool { return !Of(f).MayProbe }) {
		for _, voter := range voters {
			if ShouldYield(leader, voter, true) && (!Of(voter).MayServe || ShouldYield(voter, leader, true)) {
				t.Fatalf("%+v yields to %+v", leader, voter)
			}
		}
	}
}

func TestSlowDisksCauseOneTransferForEachVoterAndHour(t *testing.T) {
	const voters, hours = 3, 6
	random := rand.New(rand.NewPCG(1, 1))
	for name, x := range map[string]struct {
		isSlow      func(voter, leader int) bool
		least, most int
	}{
		"one slow disk":      {func(voter, _ int) bool { return voter == 0 }, 1, 1},
		"all slow":           {func(_, _ int) bool { return true }, 0, 0},
		"slow while leading": {func(voter, leader int) bool { return voter == leader }, hours, voters * hours},
		"noisy":              {func(_, _ int) bool { return random.IntN(2) == 0 }, hours, voters * hours},
	} {
		var yieldedUntil [voters]time.Duration
		leader, transfers := 0, 0
		for now := time.Duration(0); now < hours*time.Hour; now += 5 * time.Second {
			var all []Facts
			for i := range voters {
				all = append(all, Facts{HasSlowDisk: x.isSlow(i, leader), HasYielded: now < yieldedUntil[i]})
			}
			if next := slices.IndexFunc(all, func(f Facts) bool { return ShouldYield(all[leader], f, true) }); next >= 0 {
				yieldedUntil[leader] = now + YieldTime
				leader = next
				transfers++
			}
		}
		if transfers < x.least || transfers > x.most {
			t.Errorf("%s: %d transfers, and not %d to %d", name, transfers, x.least, x.most)
		}
	}
}

func TestOrderOfSuccessors(t *testing.T) {
	want := []Candidate{
		{ID: "z", IsPreferred: true},
		{ID: "y", Index: 2},
		{ID: "w", Index: 1},
		{ID: "x", Index: 1},
		{ID: "slow", Facts: Facts{HasSlowDisk: true}, IsPreferred: true, Index: 9},
		{ID: "full", Facts: Facts{HasFullDisk: true}},
		{ID: "sealed", Facts: Facts{IsUnready: true}},
		{ID: "outdated", Facts: Facts{Format: 6, CommittedFormat: 7}},
	}
	got := slices.Clone(want)
	slices.Reverse(got)
	slices.SortFunc(got, Compare)
	if !slices.Equal(got, want) {
		t.Errorf("the order is %v", got)
	}
}
