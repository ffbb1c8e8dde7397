//go:build accept && linux

package availability

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// A follower that received heartbeats was ready, although it could not connect to the leader.
// cluster.TestEveryOneWayCut combines the cuts in virtual time.
func TestOneWayCuts(t *testing.T) {
	testsize.Alone(t)
	network, err := wan.New("a", "b", "c")
	if err != nil {
		t.Skipf("needs root: %v", err)
	}
	t.Cleanup(func() { must(t, network.Close()) })
	var o harness.Options
	for _, site := range network.Sites {
		o.Places = append(o.Places, harness.Place{Site: site})
	}
	c := harness.Start(t, o)
	write(t, c, "value")
	directions := [][2]int{{1, 0}, {0, 1}, {1, 2}, {2, 0}, {0, 2}, {2, 1}} // node 0 is the leader
	for round := range testsize.Rounds(2*len(directions), 1) {
		leader, d := c.Leader(), directions[round%len(directions)]
		nodes := append([]*harness.Node{leader}, c.Others(leader)...)
		from, to := nodes[d[0]], nodes[d[1]]
		named := from.ID + " cannot connect to " + to.ID
		if link := network.Link(from.Site, to.Site); round < len(directions) {
			link.BlockPort(8211)
		} else { // TCP then works in neither direction
			link.Cut()
			named += "|" + to.ID + " cannot connect to " + from.ID
		}
		t.Logf("the leader is %s, and %s", leader.ID, named)
		for _, n := range nodes {
			awaitMatch(t, named, status(c, n))
		}
		for _, n := range nodes {
			awaitTruthfulReadiness(t, c, n)
		}
		if network.Heal(); testsize.Short() {
			return
		}
		c.AwaitReady()
		testwait.Within(t, patience, func() error {
			if text, err := status(c, c.Leader())(); err != nil || strings.Contains(text, "cannot connect") {
				return fmt.Errorf("after the cut: %s (%v)", text, err)
			}
			return nil
		})
	}
}

func awaitTruthfulReadiness(t *testing.T, c *harness.Cluster, n *harness.Node) {
	t.Helper()
	k := c.PinnedClient(n)
	testwait.Within(t, patience, func() error {
		_, err := read(t, k)
		probe, _ := page(n, "/readyz")()
		text, _ := status(c, n)()
		if serves := err == nil; serves != strings.HasPrefix(probe, "200") || serves != regexp.MustCompile(`State +serving`).MatchString(text) {
			return fmt.Errorf("a read on %s returns %v, /readyz returns %s, and the status is:\n%s", n.ID, err, probe, text)
		}
		return nil
	})
}
