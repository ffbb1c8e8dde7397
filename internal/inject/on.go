//go:build faults

package inject

import (
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

var off atomic.Pointer[map[string]bool]

func load() map[string]bool {
	if m := off.Load(); m != nil {
		return *m
	}
	Set(strings.Split(os.Getenv("CONCLAVE_OFF"), ",")...)
	return *off.Load()
}

// Off reports whether the named cure is switched off, by CONCLAVE_OFF or Set.
func Off(cure string) bool { return load()[cure] }

// Set switches off the named cures and no others.
func Set(cures ...string) {
	m := map[string]bool{}
	for _, c := range cures {
		m[c] = true
	}
	off.Store(&m)
}

// Point kills the process, or lets it sleep, if the file that CONCLAVE_STRIKE names says so: "STEP
// OF kill" or "STEP OF pause". The first process to pass the step removes that line, and the file
// with its last one.
func Point(step, of string) {
	file := os.Getenv("CONCLAVE_STRIKE")
	if file == "" {
		return
	}
	order, err := os.ReadFile(file)
	first, rest, more := strings.Cut(string(order), "\n")
	how, here := strings.CutPrefix(first, step+" "+of+" ")
	if err != nil || !here {
		return
	}
	if more {
		err = os.WriteFile(file, []byte(rest), 0o600)
	} else {
		err = os.Remove(file)
	}
	if err != nil {
		return
	}
	if how == "pause" {
		_ = syscall.Kill(os.Getpid(), syscall.SIGSTOP)
		return
	}
	_ = syscall.Kill(os.Getpid(), syscall.SIGKILL)
	select {}
}

// Shortened divides a waiting time by the number in CONCLAVE_SPEEDUP.
func Shortened(d time.Duration) time.Duration { return d / speedup() }

var speedup = sync.OnceValue(func() time.Duration {
	n, _ := strconv.Atoi(os.Getenv("CONCLAVE_SPEEDUP"))
	return time.Duration(max(n, 1))
})

var simulation Simulation

// Simulate must be called before the first node starts.
func Simulate(s Simulation) { simulation = s }

// Size returns the simulation's value of a constant, or else the shipped one.
func Size[T integer](name string, shipped T) T {
	if simulation == nil {
		return shipped
	}
	return T(simulation.Size(name, int64(shipped)))
}

// Reached tells the simulation of a transition, with the details that its checkers need.
func Reached(transition string, details ...any) {
	if simulation != nil {
		simulation.Reached(transition, details)
	}
}

// During tells the simulation of an activity that it can interrupt.
func During(activity string) (end func()) {
	if simulation == nil {
		return func() {}
	}
	return simulation.During(activity)
}
