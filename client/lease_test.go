package client_test

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// lender gives leases of a second, and answers renewals by renew.
func lender(t *testing.T, renew func() (any, error)) (*client.Client, *fakeNode) {
	f := newFakeCluster(t)
	n := f.node(func(_ context.Context, c call) (any, error) {
		if c.Input.(*conclavev1.CallRequest).Path == "sys/leases/renew" {
			return renew()
		}
		return &conclavev1.CallResponse{Output: []byte(`{"username": "u"}`), Lease: &conclavev1.Lease{Id: "db/creds/ro/1", Ttl: 1, Renewable: true}}, nil
	})
	return f.client(client.Config{}, n), n
}

func (n *fakeNode) paths() string {
	var all []string
	for _, c := range n.seen() {
		all = append(all, c.Input.(*conclavev1.CallRequest).Path)
	}
	return strings.Join(all, " ")
}

func TestLeaseTellsThatItWasRevoked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _ := lender(t, func() (any, error) { return nil, refusal(codes.NotFound, "not_found", "gone") })
		l, err := c.Lease(t.Context(), "read", "db/creds/ro", nil)
		if err != nil {
			t.Fatal(err)
		}
		if <-l.Done(); !errors.Is(l.Err(), client.ErrNotFound) {
			t.Errorf("the lease was revoked, and its holder hears %v", l.Err())
		}
	})
}

func TestLeaseIsRenewedAndRevoked(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, n := lender(t, func() (any, error) {
			return &conclavev1.CallResponse{Lease: &conclavev1.Lease{Id: "db/creds/ro/1", Ttl: 3600, Renewable: true}}, nil
		})
		l, err := c.Lease(t.Context(), "read", "db/creds/ro", nil)
		if err != nil {
			t.Fatal(err)
		}
		testwait.Eventually(t, func() error {
			if time.Until(l.Expires()) < time.Minute {
				return errors.New("not renewed")
			}
			return nil
		})
		if err := l.Revoke(t.Context()); err != nil {
			t.Error(err)
		}
		if left := time.Until(l.Expires()); left < 59*time.Minute || left > time.Hour {
			t.Errorf("renewed for an hour, it lasts %v", left)
		}
		if got, want := n.paths(), "db/creds/ro sys/leases/renew sys/leases/revoke"; got != want {
			t.Errorf("calls %s, want %s", got, want)
		}
		select {
		case <-l.Done():
			t.Error("who has revoked a lease is told to ask for another one")
		default:
		}
		if _, err := c.Lease(t.Context(), "read", "db/creds/ro", nil); err != nil {
			t.Error(err)
		}
		if err := c.Close(); err != nil { // waits for the renewals of the last one
			t.Error(err)
		}
	})
}

// A lease was renewed and revoked with the newest token, even if that was invalid or unreadable.
func TestLeaseUsesTheTokenThatRequestedIt(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ next, accepted string }{
		"the next token is invalid":    {"junk", "first"},
		"the token source fails":       {"", "first"},
		"only the next token is valid": {"second", "second"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeCluster(t)
				var issued atomic.Bool
				n := f.node(func(_ context.Context, c call) (any, error) {
					if issued.Swap(true) && c.Header["authorization"][0] != "Bearer "+tt.accepted {
						return nil, refusal(codes.Unauthenticated, "unauthenticated", "invalid token")
					}
					return &conclavev1.CallResponse{Lease: &conclavev1.Lease{Id: "db/creds/ro/1", Ttl: 10, Renewable: true}}, nil
				})
				c := f.client(client.Config{TokenSource: func() (string, error) {
					switch {
					case !issued.Load():
						return "first", nil
					case tt.next == "":
						return "", errors.New("no token")
					}
					return tt.next, nil
				}}, n)
				l, err := c.Lease(t.Context(), "read", "db/creds/ro", nil)
				if err != nil {
					t.Fatal(err)
				}
				select {
				case <-l.Done():
					t.Errorf("the renewals stopped: %v", l.Err())
				case <-time.After(time.Minute):
				}
				if err := l.Revoke(t.Context()); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A policy that names the role did not let an app revoke its lease.
func TestRevokeWithEitherRule(t *testing.T) {
	t.Parallel()
	for _, id := range []string{"db/creds/ro/1", "db/creds/web.dev.shop/1"} {
		for _, allowed := range []string{"sys/leases/revoke", "sys/leases/revoke/" + id} {
			synctest.Test(t, func(t *testing.T) {
				f := newFakeCluster(t)
				n := f.node(func(_ context.Context, c call) (any, error) {
					if r := c.Input.(*conclavev1.CallRequest); r.Verb == "write" && r.Path != allowed {
						return nil, refusal(codes.PermissionDenied, string(client.ErrDenied), "permission denied")
					}
					return &conclavev1.CallResponse{Lease: &conclavev1.Lease{Id: id, Ttl: 3600}}, nil
				})
				l, err := f.client(client.Config{}, n).Lease(t.Context(), "read", "db/creds/ro", nil)
				if err == nil {
					err = l.Revoke(t.Context())
				}
				if err != nil {
					t.Errorf("%s with a rule for %s: %v", id, allowed, err)
				}
			})
		}
	}
}

// leaseOfToken serves a lease that ends with its token, whose expiration the test can move.
type leaseOfToken struct {
	renewable, hasUseLimit bool
	tokenEnds              atomic.Int64
}

func (s *leaseOfToken) start(t *testing.T, life time.Duration) (*client.Lease, *fakeNode) {
	f, own := newFakeCluster(t), time.Now().Add(24*time.Hour)
	s.tokenEnds.Store(time.Now().Add(life).Unix())
	n := f.node(func(context.Context, call) (any, error) {
		ends := time.Unix(s.tokenEnds.Load(), 0)
		if !time.Now().Before(ends) {
			return nil, refusal(codes.Unauthenticated, "unauthenticated", "invalid token")
		}
		ttl := uint64(time.Until(ends) / time.Second)
		info, err := json.Marshal(map[string]any{"ttl": ttl, "expire_time": own, "effective_expire_time": ends, "max_expire_time": own})
		lease := &conclavev1.Lease{Id: "db/creds/ro/1", Ttl: ttl, Renewable: s.renewable, LimitedByToken: true, TokenHasUseLimit: s.hasUseLimit}
		return &conclavev1.CallResponse{Output: info, Lease: lease}, err
	})
	l, err := f.client(client.Config{}, n).Lease(t.Context(), "read", "db/creds/ro", nil)
	if err != nil {
		t.Fatal(err)
	}
	return l, n
}

func isDoneWithin(l *client.Lease, d time.Duration) bool {
	select {
	case <-l.Done():
		return true
	case <-time.After(d):
		return false
	}
}

// A renewal that adds no time is not the last one while the token can be renewed.
func TestLeaseLastsAsLongAsItsToken(t *testing.T) {
	t.Parallel()
	for _, renewable := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := &leaseOfToken{renewable: renewable}
			l, _ := s.start(t, 10*time.Minute)
			for range 3 {
				if isDoneWithin(l, 9*time.Minute) {
					t.Fatalf("renewable %v: the lease is done although its token is renewed: %v", renewable, l.Err())
				}
				s.tokenEnds.Store(time.Now().Add(10 * time.Minute).Unix())
			}
			if !isDoneWithin(l, 10*time.Minute+time.Second) || l.Expires().Unix() > s.tokenEnds.Load() {
				t.Errorf("renewable %v: the lease outlasts its token, until %v", renewable, l.Expires())
			}
		})
	}
}

// Only the next renewal noticed a revocation, which can be hours later.
func TestLeaseIsDoneSoonAfterItsTokenIsRevoked(t *testing.T) {
	t.Parallel()
	for _, hasUseLimit := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := &leaseOfToken{renewable: true, hasUseLimit: hasUseLimit}
			l, n := s.start(t, time.Hour)
			s.tokenEnds.Store(0)
			switch done := isDoneWithin(l, time.Minute+time.Second); {
			case hasUseLimit && n.paths() != "db/creds/ro":
				t.Errorf("the client has used up the token with %s", n.paths())
			case !hasUseLimit && (!done || !errors.Is(l.Err(), client.ErrUnauthenticated)):
				t.Errorf("done: %v, with the error %v", done, l.Err())
			}
		})
	}
}
