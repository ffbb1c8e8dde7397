// Package testwait is the one way in which tests wait for something to become true.
package testwait

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/internal/backoff"
)

// Eventually calls check until it returns nil, and fails the test with its last error once a minute
// has passed.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	Within(t, time.Minute, check)
}

// Within is Eventually with its own deadline.
func Within(t testing.TB, deadline time.Duration, check func() error) {
	t.Helper()
	end := time.Now().Add(deadline)
	pauses := backoff.Pauses{First: time.Millisecond, Max: 100 * time.Millisecond}
	for polls := 1; ; polls++ {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("still not so after %v: %v", deadline, err)
		}
		time.Sleep(pauses.After(polls))
	}
}
