package webhook

import (
	"iter"
	"time"

	"github.com/conclave-secrets/conclave/internal/backoff"
)

// patience is how often an event can fail before later events pass it, so that one event that the
// webhook never accepts does not block all others. It is also how many consecutive failures mean
// that the webhook is down.
const patience = 5

// retries stays within an hour, including its jitter.
var retries = backoff.Pauses{First: 750 * time.Millisecond, Max: 50 * time.Minute}

// lane is what the leader knows of its deliveries to one webhook. Events are named by the paths of
// their records.
type lane struct {
	// busy is true while a worker serves the webhook.
	busy bool
	// healthy is true if the last attempt succeeded.
	healthy bool
	// failures counts those since the last success, and failure is the cause of the last one.
	failures int
	failure  string
	rests    map[string]backoff.State
	// paused is the time that the receiver named in Retry-After, or that of the last failure.
	paused time.Time
	// lossy is true if events were lost since the last success, or the receiver responded with 410.
	lossy bool
}

// next returns the events to send now, in order. It returns a single event until the webhook has
// accepted one.
func (l *lane) next(events iter.Seq[string], now time.Time) (due []string) {
	if now.Before(l.paused) {
		return nil
	}
	for at := range events {
		switch r := l.rests[at]; {
		case r.Ready(now):
			if due = append(due, at); !l.healthy || len(due) == roundSize {
				return due
			}
		case r.Failures < patience:
			return due
		}
	}
	return due
}

// fail delays an event. While the webhook accepts nothing, each failure makes the pauses longer,
// whichever event it was.
func (l *lane) fail(at, why string, now time.Time) {
	if l.rests == nil {
		l.rests = map[string]backoff.State{}
	}
	l.failures++
	failed := l.rests[at].Failures + 1
	l.rests[at] = backoff.State{Failures: failed, Until: now.Add(retries.Jittered(max(l.failures, failed)))}
	l.failure, l.healthy = why, false
}

// succeed follows an accepted event. If the webhook was down, the other events are due immediately.
func (l *lane) succeed(at string) {
	delete(l.rests, at)
	if l.failures >= patience {
		for at, r := range l.rests {
			l.rests[at] = backoff.State{Failures: r.Failures}
		}
	}
	l.failures, l.failure, l.lossy, l.healthy = 0, "", false, true
}

// due is the time of the next attempt after a failure, or the zero time.
func (l *lane) due() (first time.Time) {
	for _, r := range l.rests {
		if first.IsZero() || r.Until.Before(first) {
			first = r.Until
		}
	}
	if l.paused.After(first) {
		return l.paused
	}
	return first
}
