//go:build accept && linux

package speed

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

const (
	smallFleet, largeFleet = 600, 5000
	// settleTime lets confirmations finish and unused connections close.
	settleTime = 12 * time.Second
	// fleetWindow is a multiple of the clients' keepalive interval.
	fleetWindow = 20 * time.Second
	downtime    = 10 * time.Second
)

// TestFleet follows docs/reference/performance.md#fleets.
func TestFleet(t *testing.T) {
	testsize.Bench(t)
	now := newFleet(t, harness.Profiled(), smallFleet)
	now.binary = buildPrograms(t)
	empty := newFleet(t, harness.Profiled(), 0)
	harness.Figure(t, "the time until `conclave run --service` starts its program with 200 ms of added round-trip time, minus that without; the fastest of three each",
		"at most 5", "a start takes %.1f round trips", now.roundTrips())
	baseline := now.memory()
	now.measureSmallFleet()

	now.start(largeFleet, false)
	<-time.After(settleTime)
	idle := idleShares(t, now.Cluster, empty.Cluster)
	memory, connections := now.memory()-baseline, now.metric(`conclave_connections\{port="api"\}`)
	now.Profile(t, "fleet-idle", func() {})
	writes := inTurns(t, 4, 1500*time.Millisecond, now.unrelatedWrites(), empty.unrelatedWrites())
	for i := range writes {
		writes[i].CPU -= 1e6 * idle[i] / writes[i].PerSecond
	}
	harness.Figure(t, "5,000 agents without child processes, against a cluster without clients: the same idle window of 20 s, and four turns each of one writer, minus idling",
		"idle CPU at most 5, a write at most 1.2",
		"idle CPU %.2f (%.1f%% of a core against %.1f%%), an unrelated write %.2f (%.0f µs against %.0f µs); %.0f connections and %.0f MiB of added memory",
		idle[0]/idle[1], 100*idle[0], 100*idle[1], writes[0].CPU/writes[1].CPU, writes[0].CPU, writes[1].CPU, connections, memory)
	harness.Figure(t, "one shared secret of each team changes", "none", "5,000 programs have the value after %.1f s", now.change().Seconds())
	now.Leader().Kill()
	harness.Figure(t, "the leader is killed, and the secrets change again", "none", "5,000 programs have the value after %.1f s", now.change().Seconds())
}

// measureSmallFleet stops its programs afterward.
func (f *fleet) measureSmallFleet() {
	baseline := f.memory()
	f.start(smallFleet, true)
	<-time.After(settleTime)
	idle := idleShares(f.t, f.Cluster)[0]
	added := f.memory() - baseline

	f.restart()
	testwait.Eventually(f.t, func() error { // backing off must not move work out of the measurement
		if open := f.metric(`conclave_streams\{.*\}`); open < smallFleet {
			return fmt.Errorf("%.0f streams are open", open)
		}
		return nil
	})
	restart, _ := scheduled(f.t, f.Cluster)
	f.change()
	f.stop()
	harness.Figure(f.t, "600 programs under `run` with 30 variables and five references; sums of three nodes", "none",
		"idle CPU %.1f%% of a core, added memory %.0f MiB, CPU of a full restart %.1f s", 100*idle, added, restart.Seconds())
}

// idleShares returns the share of a core that each cluster uses in one window.
func idleShares(t *testing.T, clusters ...*harness.Cluster) []float64 {
	shares := make([]float64, len(clusters))
	add := func(sign float64) {
		for i, c := range clusters {
			cpu, _ := scheduled(t, c)
			shares[i] += sign * cpu.Seconds() / fleetWindow.Seconds()
		}
	}
	add(-1)
	<-time.After(fleetWindow)
	add(1)
	return shares
}

func (f *fleet) kill() {
	for _, n := range f.Nodes {
		n.Kill()
	}
}

func (f *fleet) restart() {
	f.kill()
	<-time.After(downtime)
	for _, n := range f.Nodes {
		n.Start()
	}
	f.Unseal()
	<-time.After(fleetWindow)
}

// sum adds the numbers that follow a pattern in a text of each node.
func (f *fleet) sum(pattern string, text func(*harness.Node) string) (total float64) {
	for _, n := range f.Nodes {
		for _, match := range regexp.MustCompile(`(?m)^`+pattern+`\s+(\S+)`).FindAllStringSubmatch(text(n), -1) {
			number, err := strconv.ParseFloat(match[1], 64)
			f.must(err)
			total += number
		}
	}
	return total
}

// memory is in MiB.
func (f *fleet) memory() float64 {
	return f.sum("RssAnon:", func(n *harness.Node) string {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
		f.must(err)
		return string(status)
	}) / 1024
}

func (f *fleet) metric(pattern string) float64 {
	return f.sum(pattern, func(n *harness.Node) string {
		_, metrics, err := n.Get("/metrics")
		f.must(err)
		return metrics
	})
}

func (f *fleet) unrelatedWrites() load.Way {
	operator := f.HTTP(f.Leader())
	return load.Way{PIDs: pidsOf(f.Cluster), Workers: 1, Call: func(ctx context.Context, _ int) error {
		_, err := operator.Try(ctx, "write", "secret/data/"+sharedOf(0, references), map[string]any{"data": map[string]string{"value": "x"}})
		return err
	}}
}

func (f *fleet) roundTrips() float64 {
	const trip = 200 * time.Millisecond
	fastest := func(trip time.Duration) time.Duration {
		address := harness.Delayed(f.t, f.Nodes[0].API(), trip)
		var took []time.Duration
		for range 3 {
			run := exec.Command(harness.Binary(f.t, harness.Profiled()), "run", "--service", serviceOf(0), "--env", "prod", "--", "date", "+%s%N")
			run.Env = append(f.Environment(), "CONCLAVE_CONTEXT="+f.contexts[0], "CONCLAVE_ADDR="+address)
			began := time.Now()
			out, err := run.Output()
			f.must(err)
			started, err := strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
			f.must(err)
			took = append(took, time.Unix(0, started).Sub(began))
		}
		return slices.Min(took)
	}
	return float64(fastest(trip)-fastest(0)) / float64(trip)
}
