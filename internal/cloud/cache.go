package cloud

import (
	"context"
	"sync"
	"time"
)

// cacheFor is a third of the shortest session that AWS issues.
const cacheFor = 5 * time.Minute

// Cache keeps one short-lived credential. The zero value is ready to use.
type Cache[T any] struct {
	mu    sync.Mutex
	value T
	until time.Time
}

// Get returns the credential, and fetches it if it is missing or old. Errors are not kept.
func (c *Cache[T]) Get(ctx context.Context, fetch func(context.Context) (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.until) {
		return c.value, nil
	}
	value, err := fetch(ctx)
	if err == nil {
		c.value, c.until = value, time.Now().Add(cacheFor)
	}
	return value, err
}
