// Package replay controls the runtime of a program that was built with instrument.PrepareReplay.
//
// In its synctest bubble, one goroutine runs at a time, until it blocks. The seed decides which one
// runs next. Code that does not block is therefore atomic, and needs no lock.
package replay

import (
	"errors"
	_ "unsafe" // for linkname
)

// controls stays empty without the overlay, so that the package compiles in every build.
//
//go:linkname controls runtime.replayControls
var controls struct {
	seed     func(uint64) bool
	setOwner func(any, *bool)
	owner    func() any
	collect  func()
}

// Seed determines the order of goroutines, timers, select cases and maps, and all random numbers.
func Seed(seed uint64) error {
	if controls.seed == nil || !controls.seed(seed) {
		return errors.New("exact replay needs the seeded runtime, GOMAXPROCS=1 and GOGC=off; run make simulate SEED=N")
	}
	return nil
}

// SetOwner assigns this goroutine, and the goroutines and timers that it creates, to a simulated
// process. The owner receives their system calls that change files. Once isDead is set, none of
// them is scheduled again.
func SetOwner(owner any, isDead *bool) { controls.setOwner(owner, isDead) }

// Disown lets this goroutine outlive the process that has started it.
func Disown() { SetOwner(nil, new(bool)) }

// Owner returns the owner of this goroutine, or nil.
func Owner() any { return controls.owner() }

// Collect runs the garbage collector while the bubble is paused. It runs at no other time, because
// it empties pools and clears weak pointers.
func Collect() { controls.collect() }
