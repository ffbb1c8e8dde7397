package cloudtest

import (
	"crypto/rand"
	"net/http"
	"sync"
)

// Tokens are the bearer tokens of a stand-in. The zero value has none.
type Tokens struct {
	valid   sync.Map
	expired sync.Once
}

// Issue returns a new token.
func (t *Tokens) Issue() string {
	token := rand.Text()
	t.valid.Store("Bearer "+token, true)
	return token
}

// Valid reports whether a request has a valid token.
func (t *Tokens) Valid(r *http.Request) bool {
	_, ok := t.valid.Load(r.Header.Get("Authorization"))
	return ok
}

// Disturb adds the faults to a REST service, whose patterns are the operations. Only one token
// expires, so a client that logs in again succeeds.
func (f *Faults) Disturb(mux *http.ServeMux, tokens *Tokens) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, pattern := mux.Handler(r)
		switch next := f.Next(pattern); {
		case next == Throttled:
			w.WriteHeader(http.StatusTooManyRequests)
			return
		case next == Unavailable:
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		case next == Lost:
			Lose(mux.ServeHTTP, r)
		case next == Expired && tokens.Valid(r):
			tokens.expired.Do(func() { tokens.valid.Delete(r.Header.Get("Authorization")) })
		}
		mux.ServeHTTP(w, r)
	})
}
