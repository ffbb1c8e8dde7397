package cloudtest

import (
	"net/http"
	"net/http/httptest"
	"sync"
)

// Fault is what goes wrong with a request.
type Fault int

// The faults of a stand-in.
const (
	None Fault = iota
	// Throttled and Unavailable requests have no effect.
	Throttled
	Unavailable
	// Lost is a request that takes effect, and whose response never arrives. See Lose.
	Lost
	// Expired rejects the request's token from now on. It is None for a request without a token.
	Expired
)

// schedule has the faults of the first requests of each operation.
var schedule = []Fault{Throttled, Lost, None, Unavailable, None, Expired}

// Faults makes a stand-in fail in the same way in every run. The zero value fails.
type Faults struct {
	mu       sync.Mutex
	reliable bool
	seen     map[string]int
}

// Reliable turns the faults off, for a test that counts requests or causes a fault of its own.
func (f *Faults) Reliable() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.reliable = true
}

// Repeat starts the schedule again.
func (f *Faults) Repeat() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.seen)
}

// Lags reports whether reads should lag behind writes.
func (f *Faults) Lags() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return !f.reliable
}

// Next returns the fault of the next request of an operation.
func (f *Faults) Next(operation string) Fault {
	f.mu.Lock()
	defer f.mu.Unlock()
	n := f.seen[operation]
	if f.reliable || n >= len(schedule) {
		return None
	}
	if f.seen == nil {
		f.seen = map[string]int{}
	}
	f.seen[operation]++
	return schedule[n]
}

// Lose serves a request, and then breaks the connection instead of responding. It does not return.
func Lose(serve http.HandlerFunc, r *http.Request) {
	serve(httptest.NewRecorder(), r)
	panic(http.ErrAbortHandler)
}
