// Package collector postpones the first garbage collection, so that a short command needs none; see
// docs/internals/design/code.md#startup.
//
// It imports only the standard library, so that Go initializes it before the heap is large enough
// for a collection.
package collector

import (
	"os"
	"runtime"
	"runtime/debug"
	"sync"
)

// startPercent raises the first heap goal from 4 MiB to 8 MiB.
const startPercent = 200

var resume = postpone()

// postpone applies startPercent until the first collection, or until its result is called.
func postpone() func() {
	if os.Getenv("GOGC") != "" {
		return func() {}
	}
	usual := debug.SetGCPercent(startPercent)
	restore := sync.OnceFunc(func() { debug.SetGCPercent(usual) })
	runtime.AddCleanup(new([64]byte), func(struct{}) { restore() }, struct{}{})
	return restore
}

// SetPercent replaces [debug.SetGCPercent], whose setting the first collection would undo.
func SetPercent(percent int) (previous int) {
	resume()
	return debug.SetGCPercent(percent)
}
