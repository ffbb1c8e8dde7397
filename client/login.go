package client

import (
	"context"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// Login proves to an auth method who the program is. From then on all calls have the token that it
// gets, and the client renews it until it is closed. When that is not possible any more, calls fail
// with ErrUnauthenticated, and the program logs in again.
//
//	err := c.Login(ctx, "auth/approle/login", map[string]string{"role_id": role, "secret_id": secret})
//
// A service that its platform vouches for needs no login: see Config.Method.
func (c *Client) Login(ctx context.Context, path string, input any) error {
	text, err := encode(input)
	if err != nil {
		return err
	}
	r, err := c.Auth().Login(ctx, &conclavev1.LoginRequest{Path: path, Input: text})
	if err != nil {
		return err
	}
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.session.stop()
	c.nodes.token.Store(&r.Token)
	if r.GetRenewable() && r.GetTtlSeconds() > 0 {
		c.session.start(seconds(r.GetTtlSeconds()), c.renew)
	}
	return nil
}

// KeepToken renews the token of the config until the client is closed, as Login does with the one
// that it gets. A token that cannot be renewed stays as it is.
func (c *Client) KeepToken(ctx context.Context) error {
	r, err := c.Auth().LookupToken(ctx, new(conclavev1.LookupTokenRequest))
	if err != nil || !r.GetRenewable() || r.GetTtlSeconds() == 0 {
		return err
	}
	c.session.mu.Lock()
	defer c.session.mu.Unlock()
	c.session.stop()
	c.session.start(seconds(r.GetTtlSeconds()), c.renew)
	return nil
}

func (c *Client) renew(ctx context.Context) (time.Duration, bool, error) {
	// Reaching the maximum TTL is routine for a program that keeps renewing.
	r, err := c.Auth().RenewToken(WithWarnings(ctx, nil), new(conclavev1.RenewTokenRequest))
	return seconds(r.GetTtlSeconds()), false, err
}

func seconds(n uint64) time.Duration { return time.Duration(n) * time.Second }

// start keeps a token alive that lives for a while from now.
func (s *session) start(life time.Duration, renew renewFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel, s.done = cancel, make(chan struct{})
	go func() {
		defer close(s.done)
		_ = prolong(ctx, life, renew) // calls with the token tell
	}()
}

// stop ends the renewals and waits for that.
func (s *session) stop() {
	if s.cancel != nil {
		s.cancel()
		<-s.done
		s.cancel = nil
	}
}
