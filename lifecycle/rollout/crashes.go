package rollout

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/conclave-secrets/conclave/core/credential/readers"
	"github.com/conclave-secrets/conclave/internal/turn"
)

// A program in a restart loop is a series of instances that have signed off. A report must name it
// once, although none of them is running at most times.

func hasCrashed(p readers.Program) bool {
	result := p.Program.GetOutcome().GetResult()
	return p.HasStopped() && (result == turn.Failed || result == turn.Unhealthy)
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
	if !slices.ContainsFunc(f.programs, hasCrashed) {
		return hidden
	}
	type place struct{ host, command string }
	crashed := map[place][]readers.Program{}
	for _, p := range slices.SortedStableFunc(slices.Values(f.programs), inOrderOfStart) {
		at := place{hostOf(p), p.Program.GetCommand()}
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
