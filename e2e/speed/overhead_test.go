//go:build accept && linux

package speed

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// overhead is a call beside an empty one of the same sizes, over the same kind of connections.
type overhead struct {
	name        string
	empty, full load.Way
	// most is what the call may cost beyond the empty one, in microseconds of the servers' CPU.
	most float64
}

func measureOverheads(t *testing.T, c *harness.Cluster, edge string, calls ...overhead) {
	var figures, targets []string
	for _, x := range calls {
		m := inTurns(t, 5, 2*time.Second, x.empty, x.full)
		empty, full := m[0], m[1]
		t.Logf("%-5s empty %v", x.name, empty)
		t.Logf("%-5s full  %v", x.name, full)
		profile(t, c, edge+"-"+x.name, x.full)
		figures = append(figures, fmt.Sprintf("%s %.0f us = empty %.0f + %.0f, %.0f/s", x.name, full.CPU, empty.CPU, full.CPU-empty.CPU, full.PerSecond))
		targets = append(targets, fmt.Sprintf("%s <= empty + %.0f us", x.name, x.most))
	}
	harness.Figure(t, "three nodes beside empty servers with the same TLS and message sizes; medians of 5 turns of 2 s",
		strings.Join(targets, ", "), "server CPU over %s with %d clients: %s", edge, mostClients, strings.Join(figures, "; "))
}

// TestOverheadOfGRPC has the SDK call all nodes with a client certificate.
func TestOverheadOfGRPC(t *testing.T) {
	testsize.Bench(t)
	c := startCluster(t, harness.Options{})
	full, pids := c.Client().KV(""), pidsOf(c)
	empty, emptyPIDs := startEmpty(t, len(c.Nodes))
	forEach(t, secrets, func(i int) error {
		_, err := full.Put(t.Context(), secretOf(i), value)
		return err
	})
	measureOverheads(t, c, "gRPC",
		overhead{"read", gets(empty, emptyPIDs, mostClients), gets(full, pids, mostClients), 30},
		overhead{"write", puts(empty, emptyPIDs, mostClients), puts(full, pids, mostClients), 300})
}

// TestOverheadOfHTTP spreads clients with a token over all nodes.
func TestOverheadOfHTTP(t *testing.T) {
	testsize.Bench(t)
	c := startCluster(t, harness.Options{})
	s, echo := conclave(t, c, c.Nodes...), startEcho(t)
	beside := func(name string, x request, most float64) overhead {
		return overhead{name, s.echoed(echo, x, mostClients), s.way(x, mostClients), most}
	}
	measureOverheads(t, c, "HTTP", beside("read", s.read, 40), beside("write", s.write, 320), beside("login", s.login, 500))
}
