// Package stack spares short-lived goroutines the cost of growing their stacks in steps.
package stack

// Grow gives a new goroutine the 16 KiB that a request needs. Go would otherwise double the stack
// two or three times, and each time adjust all frames of a deep call.
//
//go:noinline
func Grow() {
	var frame [8 << 10]byte
	keep(&frame)
}

//go:noinline
func keep(*[8 << 10]byte) {}
