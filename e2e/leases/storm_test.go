//go:build accept && linux

package leases

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsize"
	"github.com/conclave-secrets/conclave/internal/testwait"
)

// TestManyLeases has three parts, each with a cluster of its own, and one report.
func TestManyLeases(t *testing.T) {
	var figures []string
	for name, part := range map[string]func(*testing.T) string{"storm": storm, "steady": steadyEnds, "live": manyLiveLeases} {
		t.Run(name, func(t *testing.T) { figures = append(figures, part(t)) })
	}
	slices.Sort(figures)
	harness.Report(t, "each taken back, at most once more after a crash, the last within 30 s; no other request over 1 s but for 3 s around the kill; p99.9 <= 2 s; "+
		"first expiry <= 3 s after the failover, <= 1.5 KB a lease", "%s", strings.Join(figures, "; "))
}

// storm lets very many leases end in one second, and kills the leader in the middle.
func storm(t *testing.T) string {
	l := newLibrary(t, false)
	n := testsize.Rounds(100_000, 2_000)
	end := time.Now().Add(time.Duration(testsize.Rounds(10, 3))*time.Second + time.Duration(n/2)*time.Millisecond/2).Truncate(time.Second)
	l.lendMany(0, n, func(int) time.Time { return end })
	if time.Now().After(end) {
		t.Fatal("it took too long to make the leases")
	}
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
	if slow > time.Second {
		t.Errorf("another request took %v", slow)
	}
	if last > 30*time.Second && !testsize.Short() {
		t.Errorf("the last has ended %v late", last)
	}
	return fmt.Sprintf("%d leases end in one second, with a kill of the leader: the last is taken back after %.1f s, %d of them twice; the slowest of %d other requests took %v",
		n, last.Seconds(), repeated, calls, slow.Round(time.Millisecond))
}

// watchOthers reads and writes secrets until the returned function is called. That tells how long
// the slowest took which was not under way within 3 s of a moment.
func (l *library) watchOthers() func(moment time.Time) (slowest time.Duration, calls int) {
	type span struct{ from, to time.Time }
	var mu sync.Mutex
	var all []span
	kv := l.client.KV("secret")
	work := load.Start(2, func(ctx context.Context, worker, i int) error {
		from := time.Now()
		_, err := kv.Put(ctx, fmt.Sprintf("app/%d", worker), client.Object(map[string]int{"n": i}))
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

// steadyEnds has leases end at a steady rate.
func steadyEnds(t *testing.T) string {
	l := newLibrary(t, false)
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
	p := load.Quantile(late, 0.999)
	if p > 2*time.Second && !testsize.Short() {
		t.Errorf("one of a thousand ends %v late", p)
	}
	latest := slices.Max(late)
	if latest > 5*time.Second && !testsize.Short() {
		t.Errorf("one ends %v late, at the rate up to which G4 holds", latest)
	}
	return fmt.Sprintf("%d leases a second end for %d s: one of a thousand more than %v late, the latest %v", rate, seconds, p.Round(time.Millisecond), latest.Round(time.Millisecond))
}

// heap is how many bytes the leader has in memory, without garbage.
func (l *library) heap() float64 {
	var heap struct{ Live float64 }
	if err := json.Unmarshal(l.must("write", "sys/bulk/collect", nil), &heap); err != nil || heap.Live == 0 {
		l.Fatalf("the leader reports %v bytes: %v", heap.Live, err)
	}
	return heap.Live
}

// manyLiveLeases has a new leader begin with very many leases that go on.
func manyLiveLeases(t *testing.T) string {
	l := newLibrary(t, false)
	n := testsize.Rounds(1_000_000, 20_000)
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
	next := l.Leader()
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
	if d := first.Sub(elected); d > 3*time.Second {
		t.Errorf("%s ends the first lease %v after it was elected", next.ID, d)
	}
	if each > 1500 && !testsize.Short() {
		t.Errorf("a lease takes %.0f bytes", each)
	}
	return fmt.Sprintf("%d live leases take %.0f bytes each; the next leader ends the first one that is due %.1f s after it is known, %.1f s after the kill",
		n, each, max(first.Sub(elected), 0).Seconds(), first.Sub(killed).Seconds())
}
