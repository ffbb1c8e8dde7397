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

// polling is 0.4.0, the last release whose watches poll.
const polling = harness.Release04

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
	current, released := buildPrograms(t), harness.Program(t, polling, programsSource)
	now, before := newFleet(t, harness.Profiled(), smallFleet), newFleet(t, harness.Build{Commit: polling}, smallFleet)
	now.binary, before.binary = current, released
	empty := newFleet(t, harness.Profiled(), 0)
	harness.Figure(t, "the time until `conclave run --service` starts its program with 200 ms of added round-trip time, minus that without; the fastest of three each",
		"at most 5", "a start takes %.1f round trips, and %.1f with 0.4.0", now.roundTrips(harness.Profiled()), before.roundTrips(harness.Build{Commit: polling}))
	baseline := now.memory()
	compareFleets(t, now, before)

	now.start(largeFleet, false)
	<-time.After(settleTime)
	idle := idleShares(now, empty)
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

// compareFleets stops the programs of both fleets, and the nodes of the release.
func compareFleets(t *testing.T, now, before *fleet) {
	added := []float64{-now.memory(), -before.memory()}
	now.start(smallFleet, true)
	before.start(smallFleet, true)
	<-time.After(settleTime)
	idle := idleShares(now, before)
	added[0], added[1] = added[0]+now.memory(), added[1]+before.memory()

	before.restart()
	theirs, _ := scheduled(t, before.Cluster)
	before.change()
	before.stop()
	before.kill()

	now.restart()
	testwait.Eventually(t, func() error { // backing off must not move work out of the measurement
		if open := now.metric(`conclave_streams\{.*\}`); open < smallFleet {
			return fmt.Errorf("%.0f streams are open", open)
		}
		return nil
	})
	ours, _ := scheduled(t, now.Cluster)
	now.change()
	now.stop()
	harness.Figure(t, "600 programs under `run` with 30 variables and five references, against the nodes and the agent of 0.4.0; sums of three nodes",
		"idle CPU at most 0.1, added memory and a restart at most 0.4",
		"idle CPU %.3f (%.1f%% of a core against %.1f%%), added memory %.2f (%.0f MiB against %.0f MiB), CPU of a full restart %.2f (%.1f s against %.1f s)",
		idle[0]/idle[1], 100*idle[0], 100*idle[1], added[0]/added[1], added[0], added[1], ours.Seconds()/theirs.Seconds(), ours.Seconds(), theirs.Seconds())
}

// idleShares returns the share of a core that each cluster uses in one window.
func idleShares(fleets ...*fleet) []float64 {
	shares := make([]float64, len(fleets))
	add := func(sign float64) {
		for i, f := range fleets {
			cpu, _ := scheduled(f.t, f.Cluster)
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

func (f *fleet) roundTrips(build harness.Build) float64 {
	const trip = 200 * time.Millisecond
	fastest := func(trip time.Duration) time.Duration {
		address := harness.Delayed(f.t, f.Nodes[0].API(), trip)
		var took []time.Duration
		for range 3 {
			run := exec.Command(harness.Binary(f.t, build), "run", "--service", serviceOf(0), "--env", "prod", "--", "date", "+%s%N")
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
