//go:build accept && linux

package speed

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestForwardedWrites uses HTTP, because the SDK sends its writes to the leader.
func TestForwardedWrites(t *testing.T) {
	testsize.Bench(t)
	c := startCluster(t, harness.Options{})
	c.AwaitVoters()
	leader := c.Leader()
	direct := conclave(t, c, leader)
	forwarded := direct.at(c.Others(leader)[0].HTTP())

	var figures []string
	for _, x := range []struct{ clients, rounds int }{{mostClients, 14}, {1, 6}} {
		m := inTurns(t, x.rounds, time.Second, direct.way(direct.write, x.clients), forwarded.way(direct.write, x.clients))
		t.Logf("%2d clients: direct %v; forwarded %v", x.clients, m[0], m[1])
		profile(t, c, fmt.Sprintf("forwarded-at-%d", x.clients), forwarded.way(direct.write, x.clients))
		figures = append(figures, fmt.Sprintf("%.2fx at %d (%.0f and %.0f µs)", m[1].CPU/m[0].CPU, x.clients, m[1].CPU, m[0].CPU))
	}
	if c.Leader() != leader {
		t.Fatal("the leader changed during the measurement")
	}
	harness.Figure(t, "HTTP writes to one follower and to the leader of three nodes with 10,000 secrets; turns of 1 s, 14 each with 64 clients and 6 with one",
		"at most 1.5x", "CPU of all nodes for a forwarded write over a direct one, by clients: %s", strings.Join(figures, ", "))
}
