//go:build accept && linux

package speed

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// schedulerTime returns for how long and how often the threads of processes have had a processor.
// The times in /proc/PID/stat are too coarse for processes that run for microseconds.
func schedulerTime(pids []int) (cpu time.Duration, runs int64) {
	for _, pid := range pids {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/schedstat", pid))
		for _, path := range threads {
			var ran, waited, count int64
			if b, err := os.ReadFile(path); err == nil { // unless the thread has ended
				_, _ = fmt.Sscan(string(b), &ran, &waited, &count)
			}
			cpu, runs = cpu+time.Duration(ran), runs+count
		}
	}
	return cpu, runs
}

// scheduled is the scheduler time of all nodes.
func scheduled(t *testing.T, c *harness.Cluster) (cpu time.Duration, runs int64) {
	cpu, runs = schedulerTime(pidsOf(c))
	if cpu == 0 {
		t.Skip("needs a kernel that has /proc/PID/schedstat")
	}
	return cpu, runs
}

// Three unsealed nodes that nobody calls.
func TestIdle(t *testing.T) {
	testsize.Bench(t)
	c := harness.Start(t, harness.Options{})
	c.AwaitVoters()
	tick := time.NewTicker(10 * time.Second)
	defer tick.Stop()
	<-tick.C // what follows a start is over
	var shares, switches []float64
	for range 3 {
		began := time.Now()
		cpu, runs := scheduled(t, c)
		<-tick.C
		cpuAfter, runsAfter := scheduled(t, c)
		seconds := time.Since(began).Seconds()
		shares, switches = append(shares, 100*(cpuAfter-cpu).Seconds()/seconds), append(switches, float64(runsAfter-runs)/seconds)
		t.Logf("%.2f%% of a core", shares[len(shares)-1])
	}
	harness.Figure(t, "scheduler time of all threads, the median of 3 windows of 10 s", "1% of a core",
		"three idle nodes take %.2f%% of a core together, in %.0f context switches a second", load.Median(shares), load.Median(switches))
}
