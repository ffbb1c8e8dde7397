// Package inject lets tests take a protection away and see that something notices.
//
// A protection against a known trap is written as
//
//	if !inject.Off("heartbeat-fast-path") { ... }
//
// In a normal build Off is constantly false and costs nothing. With the build tag "faults" the
// names in the environment variable CONCLAVE_OFF (a comma list) are switched off, and
// CONCLAVE_STRIKE names a file that says at which step a process is killed or paused, see Point.
package inject

// Simulation receives the calls of Size, Reached and During. It knows the node by the calling
// goroutine, and can pause or kill it there.
type Simulation interface {
	Size(name string, shipped int64) int64
	Reached(transition string, details []any)
	During(activity string) (end func())
}

type integer interface {
	~int | ~int64 | ~uint32 | ~uint64
}
