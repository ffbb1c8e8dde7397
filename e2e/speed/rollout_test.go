//go:build accept && linux

package speed

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// oneApp makes all programs of a fleet belong to its first service.
func (f *fleet) oneApp() *fleet {
	var contexts []string
	for i := 0; i < len(f.contexts); i += fleetServices {
		contexts = append(contexts, f.contexts[i])
	}
	f.contexts, f.paths = contexts, slices.Repeat(f.paths[:1], fleetServices)
	return f
}

// rollOut changes a variable, and returns the CPU time of all nodes and the duration until every
// program has passed its turn.
func (f *fleet) rollOut(programs int) (cpu, duration time.Duration) {
	value := fmt.Sprint("rollout-", programs)
	ctx, cancel := context.WithCancel(f.t.Context())
	var reader sync.WaitGroup
	defer reader.Wait()
	defer cancel()
	reader.Go(func() { // in place of the programs, whose turns pass only if they open their files
		for sleep.For(ctx, 3*time.Second) {
			for _, file := range f.files {
				_, _ = os.ReadFile(file)
			}
		}
	})
	before, _ := scheduled(f.t, f.Cluster)
	set := exec.Command(harness.Binary(f.t, harness.Build{}), "env", "set", "--app", serviceOf(0), "--env", "prod", "--wait", "SETTING0="+value)
	set.Env = f.Environment()
	began := time.Now()
	out, err := set.CombinedOutput()
	duration = time.Since(began)
	after, _ := scheduled(f.t, f.Cluster)
	if err != nil || !strings.Contains(string(out), fmt.Sprintf("%d of %[1]d programs run", programs)) {
		f.t.Fatalf("%v\n%s", err, out)
	}
	for _, file := range f.files {
		if text, _ := os.ReadFile(file); !strings.Contains(string(text), value) {
			f.t.Fatalf("%s lacks the new value", file)
		}
	}
	return after - before, duration
}

// TestRollout follows docs/reference/performance.md#rollouts.
func TestRollout(t *testing.T) {
	testsize.Bench(t)
	// Two cores cannot serve both fleets at once.
	measure := func(build harness.Build, programs string) (idle float64, cpu, duration time.Duration) {
		f := newFleet(t, build, smallFleet).oneApp()
		f.binary = programs
		f.Run("", "app", "create", serviceOf(0), "--env", "prod", "--turns")
		f.start(largeFleet, false)
		idle = f.idleShare()
		cpu, duration = f.rollOut(largeFleet)
		f.stop()
		f.kill()
		return idle, cpu, duration
	}
	ourIdle, ourCPU, ourTime := measure(harness.Build{}, buildPrograms(t))
	theirIdle, theirCPU, theirTime := measure(newestRelease, harness.Program(t, harness.NewestRelease, programsSource))
	const method = "5,000 agents of one app with turns, and then the nodes and agents of the newest release; sums of three nodes"
	harness.Figure(t, method+", idle for 40 s", "at most 1", "idle CPU %.2f (%.1f%% of a core against %.1f%%)", ourIdle/theirIdle, 100*ourIdle, 100*theirIdle)
	harness.Figure(t, method+", during `env set --wait`", "at most 1", "a rollout costs %.2f times as much (%.1f s against %.1f s), and takes %.0f s against %.0f s",
		ourCPU.Seconds()/theirCPU.Seconds(), ourCPU.Seconds(), theirCPU.Seconds(), ourTime.Seconds(), theirTime.Seconds())
}

// idleShare returns the share of a core that the cluster uses once its programs have settled.
func (f *fleet) idleShare() float64 {
	<-time.After(2 * settleTime)
	return (idleShares(f.t, f.Cluster)[0] + idleShares(f.t, f.Cluster)[0]) / 2
}
