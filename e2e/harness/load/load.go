// Package load keeps a cluster busy and remembers when it answered.
package load

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/conclave-secrets/conclave/client"
)

// Load is a number of workers that repeat a call until Stop.
type Load struct {
	cancel  context.CancelFunc
	workers sync.WaitGroup

	mu        sync.Mutex
	successes []time.Time // in order
	took      []time.Duration
	failures  []error
}

// Start starts the workers. Each calls do with its number and a count that begins at 0.
func Start(workers int, do func(ctx context.Context, worker, i int) error) *Load {
	ctx, cancel := context.WithCancel(context.Background())
	l := &Load{cancel: cancel}
	for w := range workers {
		l.workers.Go(func() {
			for i := 0; ctx.Err() == nil; i++ {
				began := time.Now()
				err := do(ctx, w, i)
				if ctx.Err() == nil {
					l.note(began, err)
				}
			}
		})
	}
	return l
}

func (l *Load) note(began time.Time, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err != nil {
		l.failures = append(l.failures, err)
		return
	}
	now := time.Now()
	l.successes = append(l.successes, now)
	l.took = append(l.took, now.Sub(began))
}

// Stop ends the workers and waits for them.
func (l *Load) Stop() {
	l.cancel()
	l.workers.Wait()
}

// Done counts the calls that succeeded.
func (l *Load) Done() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.successes)
}

// Failures returns the errors so far.
func (l *Load) Failures() []error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.failures)
}

// Quantile returns how long the given part of the successful calls took at most.
func (l *Load) Quantile(q float64) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Quantile(l.took, q)
}

// LongestGap returns the longest time between two successes that ended after from.
func (l *Load) LongestGap(from time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	var gap time.Duration
	for i := len(l.successes) - 1; i > 0 && l.successes[i].After(from); i-- {
		gap = max(gap, l.successes[i].Sub(l.successes[i-1]))
	}
	return gap
}

// Quantile returns the value that the given part of all does not exceed.
func Quantile(all []time.Duration, q float64) time.Duration {
	if len(all) == 0 {
		return 0
	}
	all = slices.Sorted(slices.Values(all))
	return all[min(len(all)-1, int(q*float64(len(all))))]
}

// Writes makes secrets that are never changed again, and remembers which were acknowledged.
type Writes struct {
	kv *client.KV
	mu sync.Mutex
	// acknowledged are the paths, each of which is also a part of its value.
	acknowledged []string
}

// NewWrites returns writes to a mount.
func NewWrites(kv *client.KV) *Writes { return &Writes{kv: kv} }

// Do is one write; it fits Start.
func (w *Writes) Do(ctx context.Context, worker, i int) error {
	return w.DoThrough(ctx, w.kv, worker, i)
}

// DoThrough is Do with another client.
func (w *Writes) DoThrough(ctx context.Context, kv *client.KV, worker, i int) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	path := fmt.Sprintf("load/%d-%d/%d", time.Now().UnixNano(), worker, i)
	if _, err := kv.Put(ctx, path, client.Bytes([]byte(value(path))), client.CheckAndSet(0)); err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.acknowledged = append(w.acknowledged, path)
	return nil
}

func value(path string) string { return path + strings.Repeat(".", max(0, 256-len(path))) }

// Acknowledged counts the writes that must be there.
func (w *Writes) Acknowledged() int {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.acknowledged)
}

// Lost reads everything acknowledged through kv, and returns the paths that are missing or wrong.
func (w *Writes) Lost(ctx context.Context, kv *client.KV) (lost []string, err error) {
	w.mu.Lock()
	all := slices.Clone(w.acknowledged)
	w.mu.Unlock()
	for paths := range slices.Chunk(all, 256) {
		results, err := kv.BatchGet(ctx, paths...)
		if err != nil {
			return nil, err
		}
		for i, r := range results {
			switch {
			case errors.Is(r.Err, client.ErrNotFound):
				lost = append(lost, paths[i])
			case r.Err != nil:
				return nil, r.Err
			case string(r.Secret.Bytes()) != value(paths[i]):
				lost = append(lost, paths[i])
			}
		}
	}
	return lost, nil
}
