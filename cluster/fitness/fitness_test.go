package fitness

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// allFacts returns each combination.
func allFacts() (all []Facts) {
	for bits := range 1 << 7 {
		is := func(bit int) bool { return bits>>bit&1 == 1 }
		for _, format := range []uint32{0, 6, 7, 8} {
			for _, sync := range []time.Duration{0, time.Millisecond, SlowSync / 2, SlowSync, 8 * SlowSync} {
				all = append(all, Facts{
					IsRemoved: is(0), HasVote: is(1), HasOtherHistory: is(2), IsUnready: is(3), IsReplica: is(4), HasFullDisk: is(5), HasYielded: is(6),
					Format: format, CommittedFormat: 7, SyncTime: sync,
				})
			}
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

func TestNoLeaderYieldsToAMemberThatCannotServe(t *testing.T) {
	voters := allFacts()
	for _, leader := range slices.DeleteFunc(allFacts(), func(f Facts) bool { return !Of(f).MayProbe }) {
		for _, voter := range voters {
			if ShouldYield(leader, voter) && (!Of(voter).MayServe || ShouldYield(voter, leader)) {
				t.Fatalf("%+v yields to %+v", leader, voter)
			}
		}
	}
}

func TestSlowDisksCauseOneTransferForEachVoterAndHour(t *testing.T) {
	const voters, hours = 3, 6
	random := rand.New(rand.NewPCG(1, 1))
	for name, x := range map[string]struct {
		syncTime    func(voter, leader int) time.Duration
		least, most int
	}{
		"one slow disk":      {func(voter, _ int) time.Duration { return slowIf(voter == 0) }, 1, 1},
		"all slow":           {func(_, _ int) time.Duration { return slowIf(true) }, 0, 0},
		"slow while leading": {func(voter, leader int) time.Duration { return slowIf(voter == leader) }, hours, voters * hours},
		"noisy":              {func(_, _ int) time.Duration { return slowIf(random.IntN(2) == 0) }, hours, voters * hours},
	} {
		var yieldedUntil [voters]time.Duration
		leader, transfers := 0, 0
		for now := time.Duration(0); now < hours*time.Hour; now += 5 * time.Second {
			var all []Facts
			for i := range voters {
				all = append(all, Facts{SyncTime: x.syncTime(i, leader), HasYielded: now < yieldedUntil[i]})
			}
			if next := slices.IndexFunc(all, func(f Facts) bool { return ShouldYield(all[leader], f) }); next >= 0 {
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

func slowIf(isSlow bool) time.Duration {
	if isSlow {
		return 2 * SlowSync
	}
	return time.Millisecond
}

func TestOrderOfSuccessors(t *testing.T) {
	want := []Candidate{
		{ID: "z", IsPreferred: true},
		{ID: "y", Index: 2},
		{ID: "w", Index: 1},
		{ID: "x", Index: 1},
		{ID: "slow", Facts: Facts{SyncTime: SlowSync}, IsPreferred: true, Index: 9},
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
