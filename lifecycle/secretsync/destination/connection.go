package destination

import (
	"context"
	"net/http"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/internal/backoff"
	"github.com/conclave-secrets/conclave/internal/cloud"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/outbound"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Connection is how a store is reached. All its requests share the pause after a throttled one.
type Connection struct {
	*conclavev1.SyncDestination
	// Federated returns a token for Kind.Audience. It is nil if the settings have a secret.
	Federated func(context.Context) (string, error)

	transports []*http.Transport

	mu    sync.Mutex
	pause backoff.State
}

// Transport returns the transport for an address. Only Kind.Open may call it.
func (c *Connection) Transport(address string) (http.RoundTripper, error) {
	if err := cloud.CheckURL(address); err != nil {
		return nil, fault.New(fault.Invalid, "the address of a destination %s", err)
	}
	t, err := outbound.Terms{CA: c.Ca, Loopback: c.AllowLoopback}.Transport(address)
	if err != nil {
		return nil, err
	}
	c.transports = append(c.transports, t)
	return t, nil
}

// Close closes the idle connections.
func (c *Connection) Close() {
	for _, t := range c.transports {
		t.CloseIdleConnections()
	}
}

// Throttled reports whether the store has asked for a request to be repeated later.
func Throttled(err error) bool { return err != nil && fault.From(err).After > 0 }

var (
	pauses       = backoff.Pauses{First: cloud.ThrottlePause, Max: 10 * time.Second}
	errThrottled = &fault.Error{Kind: fault.Unavailable, Msg: "the store is throttling requests", After: cloud.ThrottlePause}
)

// Wait waits until the store accepts requests again. It reports false if ctx expires first.
func (c *Connection) Wait(ctx context.Context) bool {
	for {
		c.mu.Lock()
		left := time.Until(c.pause.Until)
		c.mu.Unlock()
		if left <= 0 || !sleep.For(ctx, left) {
			return left <= 0
		}
	}
}

// Send makes one request, and repeats it for as long as it is throttled.
func (c *Connection) Send(ctx context.Context, request func() error) error {
	for c.Wait(ctx) {
		err := request()
		if c.note(err); !Throttled(err) {
			return err
		}
	}
	return errThrottled
}

func (c *Connection) note(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !Throttled(err) {
		c.pause.Failures = 0
		return
	}
	now := time.Now()
	if c.pause.Ready(now) { // concurrent requests count once
		c.pause.Fail(pauses, now)
	}
	if asked := now.Add(fault.From(err).After); asked.After(c.pause.Until) {
		c.pause.Until = asked
	}
}

// Fetch is Send for a request with a result.
func Fetch[T any](ctx context.Context, c *Connection, request func() (T, error)) (result T, err error) {
	err = c.Send(ctx, func() (err error) {
		result, err = request()
		return err
	})
	return result, err
}
