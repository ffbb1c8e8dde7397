//go:build accept && linux

package speed

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

var release05 = harness.Build{Commit: harness.Release05}

func TestKVAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	current, released := startCluster(t, harness.Options{}), harness.Start(t, harness.Options{Build: release05})
	now, before := conclave(t, current, current.Leader()), conclave(t, released, released.Leader())
	for _, x := range []struct {
		clients int
		target  string
	}{{1, "CPU at most 0.85, p50 at most 1"}, {mostClients, "CPU at most 1"}} {
		writes := inTurns(t, 3, 8*time.Second, now.changes(now.write, x.clients), before.changes(before.write, x.clients))
		reads := inTurns(t, 8, time.Second, now.way(now.read, x.clients), before.way(before.read, x.clients))
		profile(t, current, fmt.Sprint("write-", x.clients), now.way(now.write, x.clients))
		profile(t, current, fmt.Sprint("read-", x.clients), now.way(now.read, x.clients))
		harness.Figure(t, "HTTP requests to the leaders of two clusters of three nodes with 10,000 secrets; three turns each of 8 s plus the deferred work for writes, and eight of 1 s for reads",
			x.target, "clients: %d; against 0.5.0, a write has %s; a read has %s", x.clients, compared(writes), compared(reads))
	}
}

func TestKVAgainstTheNewestRelease(t *testing.T) {
	testsize.Bench(t)
	current, released := startCluster(t, harness.Options{}), harness.Start(t, harness.Options{Build: harness.Build{Commit: harness.NewestRelease}})
	now, before := conclave(t, current, current.Leader()), conclave(t, released, released.Leader())
	reads := inTurns(t, 20, time.Second, now.way(now.read, mostClients), before.way(before.read, mostClients))
	writes := inTurns(t, 4, 8*time.Second, now.changes(now.write, mostClients), before.changes(before.write, mostClients))
	harness.Figure(t, "64 HTTP clients of the leaders of two clusters of three nodes with 10,000 secrets; twenty turns each of 1 s for reads, and four of 8 s plus the deferred work for writes",
		"CPU at most 1.03", "against the newest release, a read has %s; a write has %s", compared(reads), compared(writes))
}

func compared(m []load.Measurement) string {
	return fmt.Sprintf("server CPU %.3f (%.0f µs against %.0f µs) and p50 %.3f (%s against %s)",
		m[0].CPU/m[1].CPU, m[0].CPU, m[1].CPU, float64(m[0].P50)/float64(m[1].P50), milliseconds(m[0].P50), milliseconds(m[1].P50))
}

func TestSlowDiskAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	var writes, reads []load.Way
	for _, build := range []harness.Build{harness.Profiled(), release05} {
		c := harness.Start(t, harness.Options{Build: build, Lossy: true})
		s := conclave(t, c, c.Leader())
		for _, n := range c.Nodes {
			n.Disk.DelaySync(2 * time.Millisecond)
		}
		writes, reads = append(writes, s.way(s.write, 1)), append(reads, s.way(s.read, 1))
	}
	harness.Figure(t, "one HTTP client, on FUSE disks whose syncs take 2 ms longer; five turns each of 2 s for writes, and of 1 s for reads", "p50 at most 1",
		"against 0.5.0, a write has %s; a read has %s", compared(inTurns(t, 5, 2*time.Second, writes...)), compared(inTurns(t, 5, time.Second, reads...)))
}

// buildPrograms returns testdata/programs.go with the current agent.
func buildPrograms(t *testing.T) string {
	binary := filepath.Join(t.TempDir(), "programs")
	if out, err := exec.Command("go", "build", "-o", binary, programsSource).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

// changeCost has the medians of three changes.
type changeCost struct {
	// seconds and cpu last until all programs have the value, and totalCPU includes the
	// confirmations.
	seconds, cpu, totalCPU float64
	memory                 float64
}

func (f *fleet) measureChanges() changeCost {
	f.start(largeFleet, false)
	<-time.After(settleTime)
	var seconds, cpu, totalCPU, memory []float64
	for range 3 {
		before, _ := scheduled(f.t, f.Cluster)
		took := f.change()
		delivered, _ := scheduled(f.t, f.Cluster)
		most := f.memory()
		<-time.After(settleTime)
		confirmed, _ := scheduled(f.t, f.Cluster)
		seconds, memory = append(seconds, took.Seconds()), append(memory, max(most, f.memory()))
		cpu, totalCPU = append(cpu, (delivered-before).Seconds()), append(totalCPU, (confirmed-before).Seconds())
	}
	f.stop()
	f.kill()
	return changeCost{load.Median(seconds), load.Median(cpu), load.Median(totalCPU), load.Median(memory)}
}

// Two cores cannot serve both fleets at once.
func TestChangeAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	current, released := buildPrograms(t), harness.Program(t, harness.Release05, programsSource)
	now := newFleet(t, harness.Profiled(), smallFleet)
	now.binary = current
	ours := now.measureChanges()
	before := newFleet(t, release05, smallFleet)
	before.binary = released
	theirs := before.measureChanges()
	ratio := func(name, unit string, a, b float64) string {
		return fmt.Sprintf("%s %.2f (%.1f %s against %.1f %[4]s)", name, a/b, a, unit, b)
	}
	harness.Figure(t, "5,000 agents without turns get a changed secret, and then those of 0.5.0; medians of three changes, sums of three nodes; memory is the higher of that after the deliveries and 12 s later",
		"time at most 0.7, memory at most 1", "%s", strings.Join([]string{
			ratio("time until all have the value", "s", ours.seconds, theirs.seconds), ratio("CPU until then", "s", ours.cpu, theirs.cpu),
			ratio("CPU with the confirmations", "s", ours.totalCPU, theirs.totalCPU), ratio("memory", "MiB", ours.memory, theirs.memory),
		}, ", "))
}
