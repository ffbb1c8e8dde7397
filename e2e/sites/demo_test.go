//go:build accept && linux

package sites

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestDemo is `make demo-datacenters`: it tells how three sites lose one and get it back.
func TestDemo(t *testing.T) {
	testsize.FullOnly(t, "it is a demonstration")
	if err := wan.Available(); err != nil {
		fmt.Println("The demo cannot run:", err)
		t.FailNow()
	}
	step := func(format string, args ...any) { fmt.Printf("\n== "+format+"\n", args...) }
	step("Starting eight nodes in three sites. A round trip takes %v between east and central, and %v to west.", threeSites.near, threeSites.far)
	w := newWriters(newBed(t, threeSites, harness.Build{}))
	east, central := w.Sites[0], w.Sites[1]
	w.show(east, "operator", "prefer", east.Name)
	w.awaitLeaderIn(east)
	w.must("write", "secret/data/app", fields{"data": fields{"user": "app"}})
	reader := w.staleReader(w.nodesIn(east)[2], `max_stale = "10m"`)
	w.awaitLevel()
	w.show(east, "operator", "members")

	step("What a client in each site waits for a call (median).")
	fmt.Printf("\n%-9s %9s %9s %12s\n", "SITE", "WRITE", "READ", "STALE READ")
	for _, s := range w.Sites {
		write, read, stale := w.latencies(s)
		fmt.Printf("%-9s %9s %9s %12s\n", s.Name, write, read, stale)
	}

	step("East, where the leader is, falls silent while clients in central and west write.")
	gap := w.gap(east, func() { w.Isolate(east) })
	fmt.Printf("No write has failed. The longest wait was %v.\n", ms(gap))
	w.show(central, "operator", "members")

	step("In east, an application may read secrets that are up to 10 minutes old.")
	began := time.Now()
	secret, err := reader.Get(client.WithStale(t.Context(), 10*time.Minute), "app")
	if err != nil {
		t.Fatal(err)
	}
	fmt.Printf("The replica there answers after %v, and marks the answer as up to %v old.\n", ms(time.Since(began)), secret.Age)

	step("East returns.")
	fmt.Printf("All nodes have the same state after %v.\n", ms(w.heal()))
	fmt.Printf("Each has all %d writes that were acknowledged. Waiting for the leader to move back.\n", w.mustKeep())
	w.awaitLeaderIn(east)
	w.show(east, "operator", "members")
}

// show runs a command as an operator in a site, and prints it with its output.
func (b *bed) show(s *wan.Site, args ...string) {
	if _, err := b.TryIn(s, "", "login", "--addr", b.nodesIn(s)[0].API()); err != nil {
		b.t.Fatal(err)
	}
	out, err := b.TryIn(s, "", args...)
	if err != nil {
		b.t.Fatal(err)
	}
	fmt.Printf("\n%s$ conclave %s\n%s", s.Name, strings.Join(args, " "), out)
}
