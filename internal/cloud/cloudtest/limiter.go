// Package cloudtest has what the stand-ins for cloud services share.
package cloudtest

import (
	"net/http"
	"strconv"
	"sync"
	"time"
)

// Rate is a vendor's limit on one kind of request.
type Rate struct {
	Requests int
	Per      time.Duration
}

// Limiter throttles requests. The zero value enforces the vendor's rates.
type Limiter struct {
	mu                     sync.Mutex
	unlimited              bool
	every, seen, throttled int
	frozen                 time.Time
	windows                map[Rate]window
}

type window struct {
	ends time.Time
	used int
}

// Unlimited lifts the vendor's rates, for tests that cannot wait for them.
func (l *Limiter) Unlimited() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.unlimited = true
}

// Freeze starts new windows that never end, so that a slow client reaches the rates too.
func (l *Limiter) Freeze() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.frozen, l.windows, l.unlimited = time.Now(), nil, false
}

// ThrottleEvery also throttles every nth request, without asking for a pause. 0 turns that off.
func (l *Limiter) ThrottleEvery(n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.every, l.seen = n, 0
}

// Throttled returns the number of throttled requests.
func (l *Limiter) Throttled() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.throttled
}

// Admit counts a request. If it exceeds the rate, Admit sets Retry-After in the response header.
func (l *Limiter) Admit(header http.Header, rate Rate) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen++; l.every > 0 && l.seen%l.every == 0 {
		l.throttled++
		return false
	}
	now := l.frozen
	if now.IsZero() {
		now = time.Now()
	}
	w := l.windows[rate]
	if !now.Before(w.ends) {
		w = window{ends: now.Add(rate.Per)}
	}
	if w.used++; w.used > rate.Requests && !l.unlimited {
		l.throttled++
		header.Set("Retry-After", strconv.Itoa(int((w.ends.Sub(now)+time.Second-1)/time.Second)))
		return false
	}
	if l.windows == nil {
		l.windows = map[Rate]window{}
	}
	l.windows[rate] = w
	return true
}
