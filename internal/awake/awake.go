// Package awake measures how long others take. It does not count the time for which this process
// was itself stopped, as by a frozen container or a stunned virtual machine: its timers are all
// overdue then, and whatever they watch had no chance to end. Uptime is the opposite, a
// clock that counts every pause.
package awake

import (
	"sync"
	"time"
)

// ticks is how many times a timer has to fire. A pause costs one of them, however long it is.
const ticks = 10

// AfterFunc calls f in a goroutine of its own once this process has run for d, unless stop is
// called before.
func AfterFunc(d time.Duration, f func()) (stop func()) {
	var (
		mu    sync.Mutex
		left  = ticks
		timer *time.Timer
	)
	mu.Lock()
	defer mu.Unlock()
	timer = time.AfterFunc(d/ticks, func() {
		mu.Lock()
		defer mu.Unlock()
		if left--; left > 0 {
			timer.Reset(d / ticks)
		} else if left == 0 {
			go f()
		}
	})
	return func() {
		mu.Lock()
		defer mu.Unlock()
		left = 0
		timer.Stop()
	}
}
