package cloud

import (
	"context"
	"net/http"
	"strconv"
	"time"

	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

const (
	// ThrottlePause is the shortest pause after a throttled request, and maxPause the longest.
	ThrottlePause = 100 * time.Millisecond
	maxPause      = time.Hour
	// A throttled request gets enough attempts to outlast a quota per minute.
	attempts, throttledAttempts = 3, 15
)

var pauses = backoff.Pauses{First: ThrottlePause, Max: 15 * time.Second}

// retryAfter parses a Retry-After header, which has seconds or a date.
func retryAfter(header string) time.Duration {
	if seconds, err := strconv.ParseUint(header, 10, 32); err == nil {
		return min(time.Duration(seconds)*time.Second, maxPause)
	}
	if at, err := http.ParseTime(header); err == nil {
		return min(max(time.Until(at), 0), maxPause)
	}
	return 0
}

// Retry repeats a request while the service is unavailable or throttles it, and waits at least as
// long as the service asks. The request must be safe to repeat.
func Retry(ctx context.Context, request func() error) error {
	for attempt, failures := 1, 0; ; attempt++ {
		err := request()
		if !fault.Is(err, fault.Unavailable) {
			return err
		}
		after := fault.From(err).After
		if after == 0 {
			failures++
		}
		if attempt >= throttledAttempts || failures >= attempts || !sleep.For(ctx, max(after, pauses.Jittered(attempt))) {
			return err
		}
	}
}
