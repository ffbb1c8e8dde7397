//go:build accept && linux

package leases

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// Very many leases expire in one second, and the leader is killed in the middle.
func TestLeasesExpireTogether(t *testing.T) {
	testsize.Alone(t)
	l := newLibrary(t)
	n := testsize.Rounds(100_000, 2_000)
	end := time.Now().Add(10*time.Second + time.Duration(n/2)*time.Millisecond/2).Truncate(time.Second)
	var killed time.Time
	dead := make(chan struct{})
	l.mu.Lock()
	l.at, l.call = n/3, func() {
		leader := l.Leader()
		killed = time.Now()
		leader.Kill()
		leader.Start()
		close(dead)
	}
	l.mu.Unlock()
	l.lendMany(0, n, func(int) time.Time { return end })
	if time.Now().After(end) && !testsize.Short() {
		t.Fatal("it took too long to make the leases")
	}
	others := l.watchOthers()
	testwait.Within(t, 5*time.Minute, func() error {
		if got := l.count(); got < n {
			return fmt.Errorf("%d of %d are back", got, n)
		}
		return nil
	})
	<-dead
	slow, calls := others(killed)
	last, repeated := time.Duration(0), 0
	l.mu.Lock()
	for _, at := range l.back {
		if early := end.Sub(at); early > 0 {
			t.Errorf("one has ended %v early", early)
		}
		last = max(last, at.Sub(end))
	}
	for thing, more := range l.again {
		repeated++
		if more > 1 {
			t.Errorf("%s was taken back %d times more", thing, more)
		}
	}
	l.mu.Unlock()
	harness.Figure(t, fmt.Sprintf("%d leases expire in one second on three nodes; the leader is killed after a third; requests within 3 s of the kill are left out", n),
		"30 s, and 1 s for other requests", "the last lease is revoked after %.1f s, %d leases twice; the slowest of %d other requests took %v",
		last.Seconds(), repeated, calls, slow.Round(time.Millisecond))
}

// watchOthers reads and writes secrets until the returned function is called. That tells how long
// the slowest took which was not under way within 3 s of a moment.
func (l *library) watchOthers() func(moment time.Time) (slowest time.Duration, calls int) {
	type span struct{ from, to time.Time }
	var mu sync.Mutex
	var all []span
	kv := l.api.SDK.KV("secret")
	work := load.Start(2, func(ctx context.Context, worker, i int) error {
		from := time.Now()
		_, err := kv.Put(ctx, fmt.Sprintf("app/%d", worker), client.Object(map[string]string{"n": fmt.Sprint(i)}), client.SetClass(client.Variables), client.SetOwner("shop"), client.SetEnvironment("prod"))
		if err == nil {
			_, err = kv.Get(ctx, fmt.Sprintf("app/%d", worker))
		}
		mu.Lock()
		defer mu.Unlock()
		all = append(all, span{from, time.Now()})
		return err
	})
	return func(moment time.Time) (slowest time.Duration, calls int) {
		work.Stop()
		for _, err := range work.Failures() {
			if !errors.Is(err, context.Canceled) {
				l.Errorf("another request: %v", err)
			}
		}
		for _, s := range all {
			if s.to.Before(moment) || s.from.After(moment.Add(3*time.Second)) {
				slowest = max(slowest, s.to.Sub(s.from))
			}
		}
		return slowest, len(all)
	}
}

// Leases expire at the highest steady rate for which G4 holds.
func TestLeasesExpireSteadily(t *testing.T) {
	testsize.Alone(t)
	l := newLibrary(t)
	const rate = 1000
	seconds := testsize.Rounds(60, 2)
	start := time.Now().Add(time.Duration(testsize.Rounds(10, 4)) * time.Second).Truncate(time.Second)
	end := func(i int) time.Time { return start.Add(time.Duration(i/rate) * time.Second) }
	l.lendMany(0, rate*seconds, end)
	testwait.Within(t, 3*time.Minute, func() error {
		if got := l.count(); got < rate*seconds {
			return fmt.Errorf("%d are back", got)
		}
		return nil
	})
	late := make([]time.Duration, rate*seconds)
	for i := range late {
		at, _ := l.when(thing(i))
		late[i] = at.Sub(end(i))
	}
	latest := slices.Max(late)
	if latest > testsize.Deadline(t, 5*time.Second) {
		t.Errorf("a lease was revoked %v late, at the rate up to which G4 holds", latest)
	}
	harness.Figure(t, fmt.Sprintf("%d leases expire each second for %d s on three nodes; times are taken at the target", rate, seconds), "p99.9 2 s, maximum 5 s",
		"revocation is late by %v at p99.9 and %v at most", load.Quantile(late, 0.999).Round(time.Millisecond), latest.Round(time.Millisecond))
}

// heap is how many bytes the leader has in memory, without garbage.
func (l *library) heap() float64 {
	var heap struct{ Live float64 }
	if l.api.Must(l.TB, "write", "sys/bulk/collect", nil, &heap); heap.Live == 0 {
		l.Fatal("the leader reports no live heap")
	}
	return heap.Live
}

// A new leader revokes what is due although very many other leases are live.
func TestFailoverWithManyLeases(t *testing.T) {
	testsize.Alone(t)
	l := newLibrary(t)
	n := testsize.Rounds(1_000_000, 5_000)
	leader := l.Leader()
	before := l.heap()
	later := time.Now().Add(24 * time.Hour)
	l.lendMany(0, n, func(int) time.Time { return later })
	each := (l.heap() - before) / float64(n)
	// These are over when the next leader begins.
	end := time.Now().Add(2 * time.Second).Truncate(time.Second)
	l.lendMany(n, 100, func(int) time.Time { return end })
	<-time.After(time.Until(end) - 300*time.Millisecond)
	killed := time.Now()
	leader.Kill()
	l.Leader()
	elected := time.Now()
	testwait.Eventually(t, func() error {
		if l.count() == 0 {
			return errors.New("none is back")
		}
		return nil
	})
	first := time.Now()
	l.mu.Lock()
	for _, at := range l.back {
		if at.Before(first) {
			first = at
		}
	}
	l.mu.Unlock()
	if late := first.Sub(elected); late > testsize.Deadline(t, 5*time.Second) {
		t.Errorf("the next leader revoked the first lease %v after its election", late)
	}
	if each > 1500 && !testsize.Short() { // with few leases, fixed costs dominate
		t.Errorf("a lease takes %.0f bytes, want at most 1,500", each)
	}
	harness.Figure(t, fmt.Sprintf("%d live leases on three nodes; memory is the growth of the leader's live heap", n), "1,500 bytes, 3 s",
		"a lease takes %.0f bytes; the next leader revokes the first due lease %.1f s after its election, %.1f s after the kill",
		each, max(first.Sub(elected), 0).Seconds(), first.Sub(killed).Seconds())
}
