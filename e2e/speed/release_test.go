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

var newestRelease = harness.Build{Commit: harness.NewestRelease}

func TestKVAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	current, released := startCluster(t, harness.Options{}), harness.Start(t, harness.Options{Build: newestRelease})
	now, before := conclave(t, current, current.Leader()), conclave(t, released, released.Leader())
	for _, clients := range []int{1, mostClients} {
		writes := inTurns(t, 3, 8*time.Second, now.changes(now.write, clients), before.changes(before.write, clients))
		reads := inTurns(t, 8, time.Second, now.way(now.read, clients), before.way(before.read, clients))
		profile(t, current, fmt.Sprint("write-", clients), now.way(now.write, clients))
		profile(t, current, fmt.Sprint("read-", clients), now.way(now.read, clients))
		harness.Figure(t, "HTTP requests to the leaders of two clusters of three nodes with 10,000 secrets; three turns each of 8 s plus the deferred work for writes, and eight of 1 s for reads",
			"CPU at most 1.03", "clients: %d; against the newest release, a write has %s; a read has %s", clients, compared(writes), compared(reads))
	}
}

func TestTokensAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	current, released := startCluster(t, harness.Options{Nodes: 1}), harness.Start(t, harness.Options{Nodes: 1, Build: newestRelease})
	now, before := conclave(t, current, current.Leader()).byToken(), conclave(t, released, released.Leader()).byToken()
	for _, kind := range []string{"a login with a role", "token create"} {
		a, b := now[kind], before[kind]
		reads := inTurns(t, 80, time.Second/4, a.way(a.read, mostClients), b.way(b.read, mostClients))
		harness.Figure(t, "HTTP reads by 64 clients from two clusters of one node with 10,000 secrets, in 80 turns of 0.25 s; the created token is a child of the login's",
			"CPU at most 1.05", "against the newest release, a read with a token from %s has %s", kind, compared(reads))
	}
}

// byToken returns the system as the holders of a login's token and of its child see it.
func (s *system) byToken() map[string]*system {
	operator, login := *s, *s
	operator.token = s.root
	operator.must("POST", "auth/approle/role/app", `{"token_ttl": "2h"}`)
	login.token = s.must(s.login.method, s.login.path, "%s", s.login.body).Auth.ClientToken
	child := login
	child.token = login.must("POST", "auth/token/create", `{"policies": ["app"], "ttl": "1h"}`).Auth.ClientToken
	return map[string]*system{"a login with a role": &login, "token create": &child}
}

func compared(m []load.Measurement) string {
	return fmt.Sprintf("server CPU %.3f (%.0f µs against %.0f µs) and p50 %.3f (%s against %s)",
		m[0].CPU/m[1].CPU, m[0].CPU, m[1].CPU, float64(m[0].P50)/float64(m[1].P50), milliseconds(m[0].P50), milliseconds(m[1].P50))
}

// buildPrograms returns testdata/programs.go with the current agent.
func buildPrograms(t *testing.T) string {
	binary := filepath.Join(t.TempDir(), "programs")
	if out, err := exec.Command("go", "build", "-o", binary, programsSource).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return binary
}

// changeCost has the means of a fleet's changes. Times are in seconds.
type changeCost struct {
	// delivery lasts until all programs have the value. The CPU times also cover their reports, and
	// netCPU is without what the nodes would have used anyway, mostly for keepalives.
	delivery, cpu, netCPU float64
	reports, memory       float64
}

// awaitReports returns the number of writes so far, once the programs have stopped reporting.
func (f *fleet) awaitReports() (writes float64) {
	<-time.After(settleTime - time.Second)
	for before := -1.0; writes != before; <-time.After(time.Second) {
		before, writes = writes, f.writes()
	}
	return writes
}

func (f *fleet) writes() float64 {
	return f.metric(`conclave_request_duration_seconds_count\{.*"write".*\}`)
}

// costOfChanges runs a large fleet, and stops it again, because two cores cannot serve two.
func costOfChanges(t *testing.T, build harness.Build, programs string, rounds float64) (c changeCost) {
	f := newFleet(t, build, smallFleet)
	defer f.kill()
	defer f.stop()
	f.binary = programs
	f.start(largeFleet, false)
	f.awaitReports()
	idle := idleShares(t, f.Cluster)[0]
	for range int(rounds) {
		writes, began := f.writes(), time.Now()
		before, _ := scheduled(t, f.Cluster)
		c.delivery += f.change().Seconds() / rounds
		c.memory = max(c.memory, f.memory())
		c.reports += (f.awaitReports() - writes) / largeFleet / rounds
		after, _ := scheduled(t, f.Cluster)
		c.cpu += (after - before).Seconds() / rounds
		c.netCPU += ((after - before).Seconds() - idle*time.Since(began).Seconds()) / rounds
		c.memory = max(c.memory, f.memory())
	}
	return c
}

// TestChangeAgainstTheRelease follows docs/reference/performance.md#fleets.
func TestChangeAgainstTheRelease(t *testing.T) {
	testsize.Bench(t)
	const rounds = 2
	ours := costOfChanges(t, harness.Build{}, buildPrograms(t), rounds)
	theirs := costOfChanges(t, newestRelease, harness.Program(t, harness.NewestRelease, programsSource), rounds)
	ratio := func(name, unit string, a, b float64) string {
		return fmt.Sprintf("%s %.2f (%.1f %s against %.1f %[4]s)", name, a/b, a, unit, b)
	}
	harness.Figure(t, fmt.Sprintf("two fleets of %d agents without turns, one after the other; means of %d changes of a secret, sums of three nodes", largeFleet, rounds),
		"CPU at most 0.5, time and memory at most 1", "against the newest release: %s", strings.Join([]string{
			ratio("CPU with the reports", "s", ours.cpu, theirs.cpu), ratio("the same minus idling", "s", ours.netCPU, theirs.netCPU),
			ratio("time until all have the value", "s", ours.delivery, theirs.delivery), ratio("most memory", "MiB", ours.memory, theirs.memory),
			ratio("each program sends", "reports", ours.reports, theirs.reports),
		}, ", "))
}
