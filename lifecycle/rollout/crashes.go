package rollout

import (
	"cmp"
	"math"
	"slices"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// A program in a restart loop is a series of instances that have signed off. A report must name it
// once, although none of them is running at most times.

func hasCrashed(p readers.Program) bool {
	o := p.Program.GetOutcome()
	return p.HasStopped() && (o.GetResult() == turn.Crashed || o.GetResult() == turn.Failed && hasAll(p, o.Changes))
}

func placeOf(p readers.Program) string { return turn.Place(hostOf(p), p.Program.GetCommand()) }

// crashesByPlace returns the instances that have crashed, the earliest first.
func (f *fleet) crashesByPlace() map[string][]readers.Program {
	all := map[string][]readers.Program{}
	for _, p := range f.programs {
		if hasCrashed(p) {
			all[placeOf(p)] = append(all[placeOf(p)], p)
		}
	}
	for _, crashes := range all {
		slices.SortFunc(crashes, func(a, b readers.Program) int { return cmp.Compare(a.Finished, b.Finished) })
	}
	return all
}

// maxLooping bounds the notice that every program gets.
const maxLooping = 100

// looping returns the places at which a program has crashed repeatedly, and last with versions that
// a hold has given it. A single crash says nothing, and can be that of a job.
func (f *fleet) looping() (places []string) {
	for place, crashes := range f.crashesByPlace() {
		isHeldBack := slices.ContainsFunc(crashes[len(crashes)-1].Program.Outcome.Changes, func(c *conclavev1.ProgramChange) bool {
			return c.Version < f.newest(c.Path) && (f.isStopped(c.Path) || f.record.Secrets[c.Path].GetCleared() < f.newest(c.Path))
		})
		if len(crashes) > 1 && isHeldBack {
			places = append(places, place)
		}
	}
	slices.Sort(places)
	return places[:min(len(places), maxLooping)]
}

func (f *fleet) statusOfCrashed(p readers.Program) (status, detail string) {
	switch o := f.outcomeOf(p); {
	case o != nil:
		return turn.Failed, o.Detail + ", and has not been healthy since"
	case f.hasPassed(turn.ResponseTime(), p.Caller.SignedOff):
		return notResponding, "failed earlier, and has not started again"
	}
	return turn.Waiting, "failed earlier, and has not started again yet"
}

// restartedAfterCrash returns the keys of the instances that another one stands for. That is one
// with the same host and command that started later. Until it has outlived the crashed one, the
// crash stands for it instead.
func (f *fleet) restartedAfterCrash() map[string]bool {
	hidden := map[string]bool{}
	all, crashed := f.crashesByPlace(), map[string][]readers.Program{}
	if len(all) == 0 {
		return hidden
	}
	for _, p := range slices.SortedStableFunc(slices.Values(f.programs), inOrderOfStart) {
		at := placeOf(p)
		if hasCrashed(p) && p.Program.Outcome.Result == turn.Crashed && len(all[at]) == 1 { // such as a job
			hidden[p.Key] = true
			continue
		}
		i := slices.IndexFunc(crashed[at], func(c readers.Program) bool { return c.Caller.SignedOff <= p.Caller.First })
		if i >= 0 {
			former := crashed[at][i]
			crashed[at] = slices.Delete(crashed[at], i, i+1)
			if f.mayCrashAlike(p, former) {
				hidden[p.Key] = true
			} else {
				hidden[former.Key] = true
			}
		}
		if hasCrashed(p) {
			crashed[at] = append(crashed[at], p)
		}
	}
	return hidden
}

// inOrderOfStart puts first, within one second, the instances that have ended.
func inOrderOfStart(a, b readers.Program) int {
	return cmp.Or(cmp.Compare(a.Caller.First, b.Caller.First), cmp.Compare(cmp.Or(a.Caller.SignedOff, math.MaxInt64), cmp.Or(b.Caller.SignedOff, math.MaxInt64)))
}

// mayCrashAlike reports whether a running program has the values with which its predecessor has
// crashed, and has not shown that it lasts longer.
func (f *fleet) mayCrashAlike(p, former readers.Program) bool {
	o := f.outcomeOf(former)
	if p.HasStopped() || o == nil || !hasAll(p, o.Changes) {
		return false
	}
	lifetime := min(time.Duration(former.Caller.SignedOff-former.Caller.First)*time.Second, turn.StartTime())
	return f.outcomeOf(p) == nil && !f.hasPassed(lifetime+turn.HoldTime(), p.Caller.First)
}
