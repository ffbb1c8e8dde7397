package queue

import (
	"math/rand/v2"
	"time"
)

// Pauses is a retry schedule: the pause doubles with each failure, from First up to Max.
type Pauses struct{ First, Max time.Duration }

// After returns the pause after a number of consecutive failures. Up to a fifth is added as jitter,
// so that changes that failed together are not retried together.
func (p Pauses) After(failures int) time.Duration {
	d := min(p.First<<min(max(failures-1, 0), 20), p.Max)
	return d + rand.N(d/5)
}

// Backoff counts consecutive failures and delays the next attempt. The zero value allows an
// attempt.
type Backoff struct {
	Failures int
	Until    time.Time
}

// Fail records a failure and starts the next pause.
func (b *Backoff) Fail(p Pauses, now time.Time) {
	b.Failures++
	b.Until = now.Add(p.After(b.Failures))
}

// Ready reports whether the pause is over.
func (b Backoff) Ready(now time.Time) bool { return !now.Before(b.Until) }
