//go:build accept && linux

// Package sites proves that a cluster keeps its promises across datacenters, against real processes
// in network namespaces with delays between them.
package sites

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/client"
	"github.com/conclave-secrets/conclave/e2e/harness"
	"github.com/conclave-secrets/conclave/e2e/harness/load"
	"github.com/conclave-secrets/conclave/e2e/harness/wan"
	"github.com/conclave-secrets/conclave/internal/testsupport/testwait"
)

// layout says how many nodes the sites east, central and west have, and how far apart they are.
type layout struct {
	voters, replicas [3]int
	// near is the round trip between east and central, and far that from either to west.
	near, far time.Duration
}

// threeSites is the layout of the example in deploy/three-sites.
var threeSites = layout{voters: [3]int{2, 2, 1}, replicas: [3]int{1, 1, 1}, near: 40 * time.Millisecond, far: 80 * time.Millisecond}

// triangle has one voter in each site, and the same round trip between any two.
func triangle(trip time.Duration) layout {
	return layout{voters: [3]int{1, 1, 1}, near: trip, far: trip}
}

// bed is a cluster in a network of its own.
type bed struct {
	*harness.Cluster
	*wan.Network
	t *testing.T
}

// needsNamespaces skips a test without the right to make a network.
func needsNamespaces(t *testing.T) {
	if err := wan.Available(); err != nil {
		t.Skipf("needs root and ip (Debian package iproute2): %v", err)
	}
}

// newBed returns a cluster that is ready. Its nodes have joined and were unsealed at a distance.
func newBed(t *testing.T, l layout, build harness.Build) *bed {
	t.Helper()
	n, err := wan.New("east", "central", "west")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = n.Close() })
	east, central, west := n.Sites[0], n.Sites[1], n.Sites[2]
	n.SetRoundTrip(east, central, l.near)
	n.SetRoundTrip(east, west, l.far)
	n.SetRoundTrip(central, west, l.far)
	var voters, replicas []harness.Place
	for i, s := range n.Sites {
		voters = append(voters, slices.Repeat([]harness.Place{{Site: s}}, l.voters[i])...)
		replicas = append(replicas, slices.Repeat([]harness.Place{{Site: s, Replica: true}}, l.replicas[i])...)
	}
	return &bed{harness.Start(t, harness.Options{Places: slices.Concat(voters, replicas), Build: build}), n, t}
}

// nodesIn returns the nodes of a site, voters first.
func (b *bed) nodesIn(s *wan.Site) []*harness.Node {
	return slices.DeleteFunc(slices.Clone(b.Nodes), func(n *harness.Node) bool { return n.Site != s })
}

// clientIn returns a client in a site. It knows all nodes, those of its own site first.
func (b *bed) clientIn(s *wan.Site) *client.Client {
	nodes := b.nodesIn(s)
	for _, other := range b.Network.Others(s) {
		nodes = append(nodes, b.nodesIn(other)...)
	}
	return b.Client(nodes...)
}

// handOver makes a node the leader.
func (b *bed) handOver(to *harness.Node) error {
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	k := b.clientIn(to.Site)
	defer k.Close()
	r, err := k.Sys().TransferLeadership(ctx, &conclavev1.TransferLeadershipRequest{NodeId: to.ID})
	if err == nil && r.GetLeaderId() != to.ID {
		err = fmt.Errorf("%s leads, not %s", r.GetLeaderId(), to.ID)
	}
	return err
}

// leadFrom makes a voter of a site the leader, as soon as that is possible.
func (b *bed) leadFrom(s *wan.Site) *harness.Node {
	b.t.Helper()
	leader := b.nodesIn(s)[0]
	testwait.Eventually(b.t, func() error { return b.handOver(leader) })
	return leader
}

// awaitLeaderIn waits until a node of a site leads.
func (b *bed) awaitLeaderIn(s *wan.Site) {
	b.t.Helper()
	testwait.Within(b.t, 2*time.Minute, func() error {
		if leader := b.Leader(); leader.Site != s {
			return fmt.Errorf("%s leads, in %s", leader.ID, leader.Site.Name)
		}
		return nil
	})
}

// kill ends all processes of a site. Its machines still refuse connections.
func (b *bed) kill(s *wan.Site) {
	for _, n := range b.nodesIn(s) {
		n.Kill()
	}
}

// restore ends all cuts and starts the nodes that do not run. It does not wait for them.
func (b *bed) restore() {
	b.t.Helper()
	b.Heal()
	for _, n := range b.Nodes {
		if !n.Running() {
			n.Start()
		}
	}
}

// awaitLevel waits until all nodes answer reads, and the leader counts on each of them again.
func (b *bed) awaitLevel() {
	b.t.Helper()
	b.AwaitReady()
	k := b.Client()
	defer k.Close()
	testwait.Within(b.t, 2*time.Minute, func() error {
		ctx, cancel := context.WithTimeout(b.t.Context(), 20*time.Second)
		defer cancel()
		r, err := k.Sys().ListMembers(ctx, &conclavev1.ListMembersRequest{})
		for _, m := range r.GetMembers() {
			if !m.GetReachable() || m.GetSealed() {
				return fmt.Errorf("%s is not back yet", m.GetId())
			}
		}
		return err
	})
	var readers sync.WaitGroup
	defer readers.Wait()
	for _, n := range b.Nodes {
		k := b.Client(n)
		readers.Go(func() { // a read waits until its node has all that was committed
			defer k.Close()
			if _, err := k.KV("").Get(b.t.Context(), "absent"); !errors.Is(err, client.ErrNotFound) {
				b.t.Errorf("%s does not catch up: %v", n.ID, err)
			}
		})
	}
}

// sideBySide runs subtests at once, whatever -parallel says: they mostly wait.
func sideBySide(t *testing.T, names []string, test func(t *testing.T, i int)) {
	var group sync.WaitGroup
	for i, name := range names {
		group.Go(func() { t.Run(name, func(t *testing.T) { test(t, i) }) })
	}
	group.Wait()
}

func ms(d time.Duration) time.Duration { return d.Round(time.Millisecond) }

func longest(all []time.Duration) time.Duration { return load.Quantile(all, 1) }
