// Package backoff computes the pauses between retries. The SDK uses it, so it imports only the
// standard library.
package backoff

import (
	"math/rand/v2"
	"time"
)

// Pauses is a retry schedule: the pause doubles with each failure, from First up to Max.
type Pauses struct{ First, Max time.Duration }

// After returns the pause after a number of consecutive failures. It is First for one or none.
func (p Pauses) After(failures int) time.Duration {
	d := p.First
	for ; failures > 1 && d < p.Max; failures-- {
		d *= 2
	}
	return min(d, p.Max)
}

// Jittered adds up to a fifth to After, so that changes that failed together are not retried
// together.
func (p Pauses) Jittered(failures int) time.Duration {
	d := p.After(failures)
	return d + rand.N(d/5)
}

// State counts consecutive failures and delays the next attempt. The zero value allows an attempt.
type State struct {
	Failures int
	Until    time.Time
}

// Fail records a failure and starts the next pause, with jitter.
func (s *State) Fail(p Pauses, now time.Time) {
	s.Failures++
	s.Until = now.Add(p.Jittered(s.Failures))
}

// Ready reports whether the pause is over.
func (s State) Ready(now time.Time) bool { return !now.Before(s.Until) }
