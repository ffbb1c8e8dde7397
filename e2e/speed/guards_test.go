//go:build accept && linux

package speed

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// beforeGuards is the last commit without route declarations, redaction, field ages and limits
// before decoding.
const beforeGuards = "c9f1a8b6"

func TestCostOfGuards(t *testing.T) {
	testsize.Bench(t)
	start := func(build harness.Build) *system {
		c := harness.Start(t, harness.Options{Build: build})
		c.AwaitVoters()
		return conclave(t, c, c.Leader())
	}
	now, before := start(harness.Build{}), start(harness.Build{Commit: beforeGuards})
	reads := inTurns(t, 6, 3*time.Second, now.way(now.read, 64), before.way(before.read, 64))
	writes := inTurns(t, 4, 8*time.Second, now.changes(now.write, 64), before.changes(before.write, 64))
	harness.Figure(t, "HTTP requests of 64 clients to the leaders of two clusters of three nodes with 10,000 secrets; six turns each of 3 s for reads, and four of 8 s plus the cleanup for writes",
		"at most 1.05", "server CPU against commit %s: a read %.3f (%.0f µs), a write %.3f (%.0f µs)",
		beforeGuards, reads[0].CPU/reads[1].CPU, reads[0].CPU, writes[0].CPU/writes[1].CPU, writes[0].CPU)
}
