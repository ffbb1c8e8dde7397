//go:build linux

package load

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Measurement is what one way to call costs.
type Measurement struct {
	PerSecond float64
	P50, P99  time.Duration
	// CPU is what a call costs all servers together, in microseconds.
	CPU float64
}

func (m Measurement) String() string {
	return fmt.Sprintf("%6.0f/s  p50 %8v  p99 %8v  cpu %4.0f us", m.PerSecond, m.P50.Round(10*time.Microsecond), m.P99.Round(10*time.Microsecond), m.CPU)
}

// Measure lets workers repeat a call for a while, each with its number, and reads what the
// processes of the servers have used, with the work that they do after the last answer.
func Measure(t testing.TB, pids []int, workers int, duration time.Duration, call func(ctx context.Context, worker int) error) Measurement {
	t.Helper()
	return Way{PIDs: pids, Workers: workers, Call: call}.measure(t, duration)
}

func (way Way) measure(t testing.TB, duration time.Duration) Measurement {
	t.Helper()
	pids, workers, call := way.PIDs, way.Workers, way.Call
	ctx, cancel := context.WithTimeout(t.Context(), duration)
	defer cancel()
	took := make([][]time.Duration, workers)
	before, began := used(t, pids), time.Now()
	var group sync.WaitGroup
	for w := range workers {
		group.Go(func() {
			// On a busy machine, a short turn can end before a worker has started.
			for len(took[w]) == 0 || ctx.Err() == nil {
				start := time.Now()
				if err := call(t.Context(), w); err != nil {
					t.Error(err)
					return
				}
				took[w] = append(took[w], time.Since(start))
			}
		})
	}
	group.Wait()
	elapsed := time.Since(began)
	AwaitRest(t, pids, way.Rest)
	spent := settled(t, pids) - before
	var all []time.Duration
	for _, one := range took {
		all = append(all, one...)
	}
	if len(all) == 0 {
		t.Fatal("no call succeeded")
	}
	return Measurement{
		PerSecond: float64(len(all)) / elapsed.Seconds(), P50: Quantile(all, .5), P99: Quantile(all, .99),
		CPU: float64(spent.Microseconds()) / float64(len(all)),
	}
}

// Way is one way to call servers.
type Way struct {
	PIDs    []int
	Workers int
	Call    func(ctx context.Context, worker int) error
	// Rest extends each turn until the servers have been idle for this long, so that it includes
	// deferred work such as snapshots and the removal of expired records.
	Rest time.Duration
}

// InTurns measures ways one after the other, several times, and returns the medians of each. CPU is
// the mean over all calls, since a median would leave out what only some turns pay for, such as a
// garbage collection. The speed of a machine drifts, so only what is measured in turns can be
// compared.
func InTurns(t testing.TB, rounds int, duration time.Duration, ways ...Way) []Measurement {
	t.Helper()
	for _, w := range ways { // makes connections and fills caches
		w.measure(t, duration/8)
	}
	all := make([][]Measurement, len(ways))
	for range rounds {
		for i, w := range ways {
			all[i] = append(all[i], w.measure(t, duration))
		}
	}
	medians := make([]Measurement, len(ways))
	for i, turns := range all {
		var perSecond []float64
		var cpu, weight float64
		var p50, p99 []time.Duration
		for _, m := range turns {
			perSecond, p50, p99 = append(perSecond, m.PerSecond), append(p50, m.P50), append(p99, m.P99)
			cpu, weight = cpu+m.CPU*m.PerSecond, weight+m.PerSecond
		}
		medians[i] = Measurement{PerSecond: Median(perSecond), P50: Median(p50), P99: Median(p99), CPU: cpu / weight}
	}
	return medians
}

// Median returns the value in the middle.
func Median[T cmp.Ordered](all []T) T { return slices.Sorted(slices.Values(all))[len(all)/2] }

// AwaitRest returns once the processes have used less than 15% of a core in each second of a
// period.
func AwaitRest(t testing.TB, pids []int, period time.Duration) {
	t.Helper()
	if period == 0 {
		return
	}
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	began, busy := time.Now(), time.Now()
	for sum := used(t, pids); time.Since(busy) < period; {
		<-ticker.C
		before := sum
		if sum = used(t, pids); sum-before >= 150*time.Millisecond {
			busy = time.Now()
		}
		if time.Since(began) > 3*time.Minute {
			t.Fatal("the servers are still busy three minutes after the load")
		}
	}
}

// settled is used, once the processes have been nearly idle for a moment, or after a second.
func settled(t testing.TB, pids []int) time.Duration {
	t.Helper()
	if len(pids) == 0 {
		return 0
	}
	ticker := time.NewTicker(100 * time.Millisecond)
	defer ticker.Stop()
	sum := used(t, pids)
	for range 10 {
		<-ticker.C
		before := sum
		if sum = used(t, pids); sum-before <= 10*time.Millisecond {
			break
		}
	}
	return sum
}

// used is the CPU time that processes have had so far, in user and kernel mode.
func used(t testing.TB, pids []int) (sum time.Duration) {
	t.Helper()
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		if err != nil {
			t.Fatal(err)
		}
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		for _, f := range fields[11:13] {
			ticks, _ := strconv.Atoi(f)
			sum += time.Duration(ticks) * 10 * time.Millisecond
		}
	}
	return sum
}
