package client

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"sync"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
)

// SavedLogin describes how a person obtained the token of a saved context. "conclave login" repeats
// it, and clients of the context renew the token as they use it.
type SavedLogin struct {
	// Method is the type of the auth method, and Path its mount, such as "auth/userpass".
	Method   string `json:"method"`
	Path     string `json:"path"`
	Username string `json:"username,omitempty"`
	Role     string `json:"role,omitempty"`
	// Port is that of the OIDC callback, unless it is the default.
	Port string `json:"port,omitempty"`
	// Time is when the person logged in.
	Time time.Time `json:"time"`
	// TTLSeconds is the token's TTL at that time. With 0, the token is not renewed on use.
	TTLSeconds uint64 `json:"ttl_seconds,omitempty"`
}

const (
	// renewedSuffix names the file with the time of the last renewal. See nodesSuffix.
	renewedSuffix  = ".renewed"
	renewalsPerTTL = 10
	// oidcRenewalLimit exists because a renewal does not ask the provider whether the person has
	// left.
	oidcRenewalLimit = 12 * time.Hour
	// loginRenewalTimeout is the longest that a renewal delays a response.
	loginRenewalTimeout = 3 * time.Second
)

// loginRenewal is a client's state for renewing a SavedLogin.
type loginRenewal struct {
	mu   sync.Mutex
	next time.Time
}

// renewLogin follows a successful request, so that it adds no delay while the cluster is
// unreachable. It is synchronous, because most commands exit immediately afterward.
func (n *nodes) renewLogin(request context.Context) {
	login, saved := n.config.Login, n.config.saved
	if login == nil || login.TTLSeconds == 0 || saved == nil {
		return
	}
	if token := n.token.Load(); token == nil || *token != saved.token || !n.login.mu.TryLock() {
		return
	}
	defer n.login.mu.Unlock()
	now, interval := time.Now().Round(0), seconds(login.TTLSeconds)/renewalsPerTTL // a monotonic clock stops while a laptop sleeps
	if now.Before(n.login.next) || login.Method == "oidc" && now.Sub(login.Time) >= oidcRenewalLimit {
		return
	}
	for _, last := range []time.Time{login.Time, saved.lastRenewal()} {
		if age := now.Sub(last); age >= 0 && age < interval {
			n.login.next = last.Add(interval)
			return
		}
	}
	// The request's idempotency key, approval and response wrapping must not apply.
	ctx, cancel := context.WithTimeout(context.Background(), loginRenewalTimeout)
	defer cancel()
	defer context.AfterFunc(request, cancel)()
	err := n.extendToken(ctx, login.TTLSeconds)
	if err != nil && !errors.Is(err, ErrDenied) && !errors.Is(err, ErrPrecondition) {
		n.login.next = now.Add(min(interval, time.Minute))
		return
	}
	n.login.next = now.Add(interval)
	saved.save(renewedSuffix, now)
	if warn, _ := request.Value(warningsKey{}).(func(string)); warn != nil && errors.Is(err, ErrPrecondition) {
		warn("your login was not renewed: " + err.Error())
	}
}

// extendToken looks the token up first, because a renewal would shorten a token that its holder has
// renewed with a larger increment.
func (n *nodes) extendToken(ctx context.Context, ttl uint64) error {
	auth := conclavev1.NewAuthClient(n)
	token, err := auth.LookupToken(ctx, new(conclavev1.LookupTokenRequest))
	if err == nil && token.GetTtlSeconds() <= ttl-ttl/renewalsPerTTL {
		_, err = auth.RenewToken(ctx, new(conclavev1.RenewTokenRequest))
	}
	return err
}

// lastRenewal returns the zero time for a missing or damaged file.
func (s *savedContext) lastRenewal() (last time.Time) {
	if text, err := os.ReadFile(s.file + renewedSuffix); err == nil {
		_ = json.Unmarshal(text, &last)
	}
	return last
}
