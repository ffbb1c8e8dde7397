//go:build !faults

package inject

import "time"

// Off reports whether the named cure is switched off. It never is in this build.
func Off(string) bool { return false }

// Set exists in this build only so that make lint can check its callers without compiling
// everything a third time. Those tests have the constraint "faults || lint".
func Set(cures ...string) {
	if len(cures) > 0 {
		panic("inject.Set needs the build tag faults")
	}
}

// Point marks a step of something at which tests kill or pause the process. It does nothing in this
// build.
func Point(_, _ string) {}

// Shortened returns a waiting time that tests can shorten. It is unchanged in this build.
func Shortened(d time.Duration) time.Duration { return d }

// Simulate exists in this build for the same reason as Set.
func Simulate(Simulation) { panic("inject.Simulate needs the build tag faults") }

// Size returns a constant that the simulation can change. It is unchanged in this build.
func Size[T integer](_ string, shipped T) T { return shipped }

// Reached tells the simulation of a transition. It does nothing in this build.
func Reached(string, ...any) {}

// During tells the simulation of an activity that it can interrupt. It does nothing in this build.
func During(string) (end func()) { return func() {} }
