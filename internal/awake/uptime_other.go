//go:build !linux

package awake

import (
	"sync"
	"time"
)

var uptime struct {
	sync.Mutex
	read time.Time
	sum  time.Duration
}

// Uptime reads a clock that never goes back and that goes on while the machine is suspended. Here
// only the wall clock tells of a suspension, so setting that ahead counts as one. Only differences
// have a meaning.
func Uptime() time.Duration {
	uptime.Lock()
	defer uptime.Unlock()
	now := time.Now()
	if !uptime.read.IsZero() {
		uptime.sum += max(now.Sub(uptime.read), now.Round(0).Sub(uptime.read.Round(0)))
	}
	uptime.read = now
	return uptime.sum
}
