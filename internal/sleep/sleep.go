// Package sleep waits, and stops waiting when nobody needs it any more.
package sleep

import (
	"context"
	"time"
)

// For waits for a time and returns true, or false as soon as ctx ends.
func For(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// About is For with a Rounded time, for loops that look for work.
func About(ctx context.Context, d time.Duration) bool { return For(ctx, Rounded(d)) }

// grid is the distance between the moments at which rounded waits end.
const grid = 250 * time.Millisecond

// Rounded changes a wait by up to 125 ms, so that it ends together with others: waking the process
// costs more than most looks for work. Waits below 250 ms stay as they are.
func Rounded(d time.Duration) time.Duration {
	if d < grid {
		return d
	}
	end := time.Now().Round(0).Add(d)
	return d + end.Round(grid).Sub(end)
}
