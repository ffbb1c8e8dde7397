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
	current, released := buildPrograms(t), harness.Program(t, harness.NewestRelease, programsSource)
	now := newFleet(t, harness.Profiled(), smallFleet)
	now.binary = current
	ours := now.measureChanges()
	before := newFleet(t, newestRelease, smallFleet)
	before.binary = released
	theirs := before.measureChanges()
	ratio := func(name, unit string, a, b float64) string {
		return fmt.Sprintf("%s %.2f (%.1f %s against %.1f %[4]s)", name, a/b, a, unit, b)
	}
	harness.Figure(t, "5,000 agents without turns get a changed secret, and then those of the newest release; medians of three changes, sums of three nodes; memory is the higher of that after the deliveries and 12 s later",
		"time and memory at most 1", "%s", strings.Join([]string{
			ratio("time until all have the value", "s", ours.seconds, theirs.seconds), ratio("CPU until then", "s", ours.cpu, theirs.cpu),
			ratio("CPU with the confirmations", "s", ours.totalCPU, theirs.totalCPU), ratio("memory", "MiB", ours.memory, theirs.memory),
		}, ", "))
}
