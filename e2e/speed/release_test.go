//go:build accept && linux

package speed

import (
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

func TestKVAgainstTheRelease(t *testing.T) {
	testsize.FullOnly(t, "it is a measurement")
	current, released := startCluster(t, harness.Options{}), harness.Start(t, harness.Options{Build: harness.Build{Commit: polling}})
	now, before := conclave(t, current, current.Leader()), conclave(t, released, released.Leader())
	writes := inTurns(t, 3, 8*time.Second, now.changes(now.write, 64), before.changes(before.write, 64))
	reads := inTurns(t, 8, time.Second, now.way(now.read, 64), before.way(before.read, 64))
	profile(t, current, "write", now.way(now.write, 64))
	harness.Figure(t, "HTTP requests of 64 clients to the leaders of two clusters of three nodes with 10,000 secrets; three turns each of 8 s plus the deferred work for writes, and eight of 1 s for reads",
		"a write at most 0.94, a read at most 1.0", "server CPU against 0.4.0: a write %.3f (%.0f µs against %.0f µs), a read %.3f (%.0f µs against %.0f µs)",
		writes[0].CPU/writes[1].CPU, writes[0].CPU, writes[1].CPU, reads[0].CPU/reads[1].CPU, reads[0].CPU, reads[1].CPU)
}
