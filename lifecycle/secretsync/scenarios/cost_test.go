//go:build unix

package scenarios_test

import (
	"fmt"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/cloud/aws/secretsmanager/smtest"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
	"github.com/conclave-secrets/conclave/lifecycle/secretsync/destination/destinationtest"
)

// cost is that of a second sync of all secrets, and the mean of one changed secret.
type cost struct {
	rewrites     int
	requests     float64
	cpu, latency time.Duration
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

func measure(t testing.TB, secrets, changes int) (c cost) {
	server, clock := smtest.Start(t), time.Now()
	server.SetClock(func() time.Time { clock = clock.Add(time.Second); return clock }) // no quota applies
	f := setUpReliable(t, destinationtest.OfAWS(server))
	defer func() { f.stop() }()
	for i := range secrets {
		f.put(strconv.Itoa(i), "first")
	}
	f.add(f.settings())
	for i := range secrets { // cheaper to poll than the status
		f.awaitValue(strconv.Itoa(i), "first")
	}
	f.await(fmt.Sprint("current current:", secrets))
	writes := server.Writes()
	f.failOver()
	f.JSON(engine.Write, "sys/sync/out/check", "")
	f.await(fmt.Sprint("current current:", secrets))
	c.rewrites = server.Writes() - writes

	runtime.GC()
	requests, cpu, began := server.Requests(), cpuTime(), time.Now()
	for i := range changes {
		f.put(strconv.Itoa(i), "second")
		f.awaitValue(strconv.Itoa(i), "second")
	}
	c.cpu, c.latency = (cpuTime()-cpu)/time.Duration(changes), time.Since(began)/time.Duration(changes)
	c.requests = float64(server.Requests()-requests) / float64(changes)
	return c
}

func (f *fixture) awaitValue(name, value string) {
	testwait.Eventually(f, func() error {
		if got, _ := f.store.Get(name); got != value {
			return fmt.Errorf("%s is %q", name, got)
		}
		return nil
	})
}

func TestOneChangeTakesThreeRequests(t *testing.T) {
	t.Parallel()
	if c := measure(t, 100, 3); c.rewrites != 0 || c.requests != 3 {
		t.Errorf("%+v", c)
	}
}

// BenchmarkCost counts the writes of a second sync of 10,000 secrets, and compares the mean cost of
// 100 changes with 10,000 and 1,000 synced secrets. The targets are no writes and ratios of 1.
func BenchmarkCost(b *testing.B) {
	for b.Loop() {
		small, large := measure(b, 1000, 100), measure(b, 10_000, 100)
		b.ReportMetric(float64(large.rewrites), "rewrites")
		b.ReportMetric(large.requests/small.requests, "requests-ratio")
		b.ReportMetric(float64(large.cpu)/float64(small.cpu), "cpu-ratio")
		b.ReportMetric(float64(large.latency)/float64(small.latency), "latency-ratio")
	}
}
