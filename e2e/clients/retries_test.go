//go:build accept && linux

package clients

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// outage is the time in which a node did not serve.
type outage struct {
	node       string
	began, end int64 // in Unix milliseconds
}

// Vault's client repeats what a 5xx answers and what a broken connection left open. Whoever writes
// through a node that lives must not write twice by that.
func TestRetries(t *testing.T) {
	t.Parallel()
	binary := build(t, "vault", "")
	c := harness.Start(t, harness.Options{})
	stop := filepath.Join(t.TempDir(), "stop")
	nodes := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		nodes[i] = n.HTTP()
	}
	w := start(t, program{name: "writers", steady: goTest(binary, "-test.run=^TestWriters$")},
		append(environment(t, c), "STOP="+stop, "NODES="+strings.Join(nodes, ",")))
	var outages []outage
	const hundreds = 1 // of writes between what happens
	kills := testsize.Rounds(20, 2)
	for range kills {
		await(t, []*worker{w}, hundreds)
		leader := c.Leader()
		out := outage{node: leader.HTTP(), began: time.Now().UnixMilli()}
		leader.Kill()
		await(t, []*worker{w}, hundreds)
		leader.Start()
		leader.AwaitReady()
		out.end = time.Now().UnixMilli()
		outages = append(outages, out)
	}
	await(t, []*worker{w}, hundreds)
	if err := os.WriteFile(stop, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := <-w.ended; err != nil {
		t.Fatalf("%v\n%s", err, w.output.Bytes())
	}
	writes, broken, twice, unknown, refused := 0, 0, 0, 0, 0
	for line := range strings.Lines(w.output.String()) {
		var node string
		var began, ended int64
		var made int
		switch kind, _, _ := strings.Cut(line, " "); kind {
		case "writes":
			_, _ = fmt.Sscanf(line, "writes %d", &writes)
		case "unknown":
			unknown++
		case "refused":
			refused++
		case "broken":
			if _, err := fmt.Sscanf(line, "broken %s %d %d %d", &node, &began, &ended, &made); err != nil {
				t.Fatal(err)
			}
			if broken++; made > 1 {
				twice++
			}
			if !down(outages, node, began, ended) {
				t.Errorf("a connection to a node that lives broke: %s", line)
			}
		}
	}
	if writes == 0 || broken == 0 {
		t.Errorf("%d writes, %d with a broken connection: nothing is shown", writes, broken)
	}
	harness.Report(t, "through nodes that live no write makes two versions, and none that is acknowledged is missing",
		"%d times kill -9 of the leader under %d writes of Vault's client, each of which made one version or was refused without effect (%d); %d remained unknown and "+
			"were not repeated; %d lost their connection with the killed node, of which %d made two versions", kills, writes, refused, unknown, broken, twice)
}

// down reports whether a node did not serve at some moment of a call.
func down(outages []outage, node string, began, ended int64) bool {
	for _, o := range outages {
		if o.node == node && began <= o.end && ended >= o.began {
			return true
		}
	}
	return false
}
