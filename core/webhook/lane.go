package webhook

import (
	"iter"
	"time"

	"github.com/conclave-secrets/conclave/internal/backoff"
)

// patience is how often an event can fail before others pass it. Until then they arrive in the
// order of their time; a single one that the webhook never takes must not keep all others.
const patience = 5

// retries stays within an hour, including its jitter.
var retries = backoff.Pauses{First: 750 * time.Millisecond, Max: 50 * time.Minute}

// lane is what the leader knows of its deliveries to one webhook. The events are named by the paths
// of their records.
type lane struct {
	// busy says that a worker sends events.
	busy bool
	// failures are those since the last success, and failure says why the last attempt has failed.
	failures int
	failure  string
	rests    map[string]backoff.State
	// lossy says that events were lost since the last success.
	lossy bool
}

// next returns the event to send now, "" if there is none. They come in the order of their time.
func (l *lane) next(events iter.Seq[string], now time.Time) string {
	for at := range events {
		switch r := l.rests[at]; {
		case r.Ready(now):
			return at
		case r.Failures < patience:
			return ""
		}
	}
	return ""
}

// fail lets an event rest. While the webhook takes nothing, each failure makes the pauses longer,
// whichever event it was.
func (l *lane) fail(at, why string, now time.Time) {
	if l.rests == nil {
		l.rests = map[string]backoff.State{}
	}
	l.failures++
	failed := l.rests[at].Failures + 1
	l.rests[at] = backoff.State{Failures: failed, Until: now.Add(retries.Jittered(max(l.failures, failed)))}
	l.failure = why
}

// succeed follows an event that was taken. If the webhook was down, the others need not rest any
// more.
func (l *lane) succeed(at string) {
	delete(l.rests, at)
	if l.failures >= patience {
		l.retry()
	}
	l.failures, l.failure, l.lossy = 0, "", false
}

// retry ends all rests.
func (l *lane) retry() {
	for at, r := range l.rests {
		l.rests[at] = backoff.State{Failures: r.Failures}
	}
}

// due is when the first event that rests is tried again, the zero time if none does.
func (l *lane) due() (first time.Time) {
	for _, r := range l.rests {
		if first.IsZero() || r.Until.Before(first) {
			first = r.Until
		}
	}
	return first
}
