package cloud

import (
	"context"
	"sync"
	"time"
)

// margin is how long before its expiration a credential is replaced, and how long one without an
// expiration is kept.
const margin = 5 * time.Minute

// Cache keeps one short-lived credential. The zero value is ready to use.
type Cache[T any] struct {
	mu    sync.Mutex
	value T
	until time.Time
}

// Get returns the credential, and fetches it if it is missing or expires soon. Fetch returns the
// zero time if it knows no expiration. Errors are not kept.
func (c *Cache[T]) Get(ctx context.Context, fetch func(context.Context) (T, time.Time, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.until) {
		return c.value, nil
	}
	value, expires, err := fetch(ctx)
	if err != nil {
		return value, err
	}
	c.value, c.until = value, time.Now().Add(margin)
	if !expires.IsZero() {
		// Round selects the wall clock, which also advances while the machine is suspended.
		c.until = expires.Add(-min(margin, time.Until(expires)/2)).Round(0)
	}
	return value, nil
}

// Drop forgets a credential that the service has rejected.
func (c *Cache[T]) Drop() {
	c.mu.Lock()
	defer c.mu.Unlock()
	var none T
	c.value, c.until = none, time.Time{}
}
