// Package placement decides which members vote, so that a cluster survives the loss of a site. It
// is pure: the leader describes the members, gets one step, takes it, and asks again.
//
// A site is a datacenter, or a zone when all members are in one datacenter. A cluster with fewer
// than two datacenters and fewer than three zones has no sites, and labels change nothing in it.
package placement

import (
	"slices"
	"time"
)

// Node is a member as the leader sees it.
type Node struct {
	ID               string
	Datacenter, Zone string
	// Replica members never get a vote.
	Replica bool
	// Preferred members are in the datacenter that should lead.
	Preferred     bool
	Voter, Leader bool
	Health        Health
	// CaughtUp members answer and have nearly all of the log.
	CaughtUp bool
	// Steady members are caught up, could lead, and have not failed lately.
	Steady bool
	// Unfit members answer, but have long been sealed, behind or otherwise unable to lead.
	Unfit bool
	// RoundTrip is how long its answers take to the leader.
	RoundTrip time.Duration
}

// Health is how long a member has not answered.
type Health int

const (
	// Up members answer.
	Up Health = iota
	// Silent members may be restarting. They are waited for.
	Silent
	// Lost voters are replaced, unless that gives a site the majority.
	Lost
	// Gone voters are replaced even then.
	Gone
)

// Step gives a member a vote or takes it. The zero Step changes nothing.
type Step struct {
	ID   string
	Vote bool
}

// Next returns the next change of the voters. The voters that answer are a majority after it, and
// the leader keeps its vote.
func Next(nodes []Node) Step {
	l := layoutOf(nodes)
	if l.sites == 0 {
		return fill(nodes)
	}
	voters := filter(nodes, func(n Node) bool { return n.Voter })
	if spare(voters) < 0 || slices.ContainsFunc(voters, func(n Node) bool { return n.Health == Silent }) {
		return Step{}
	}
	target := l.target(nodes, len(voters))
	if slices.ContainsFunc(target, down) && spare(target) < spare(voters) {
		return Step{} // a better spread is not worth a thinner majority during an outage
	}
	return l.approach(voters, target)
}

// fill is Next for a cluster without sites: who has caught up gets a vote, and nobody loses one.
//
// The number of voters stays odd from three on: a fourth would make the majority bigger and nothing
// safer. Two are better than one all the same, for what is written is then on two disks.
func fill(nodes []Node) Step {
	voters := len(filter(nodes, func(n Node) bool { return n.Voter }))
	waiting := filter(nodes, func(n Node) bool { return !n.Voter && !n.Replica && n.CaughtUp })
	if len(waiting) > 1 || len(waiting) == 1 && (voters < 2 || voters%2 == 0) {
		return Step{ID: waiting[0].ID, Vote: true}
	}
	return Step{}
}

// approach returns a step from the voters towards the target. A lost voter leaves before its
// replacement comes, so that the majority never depends on the newcomer. One that answers leaves
// afterwards.
func (l layout) approach(voters, target []Node) Step {
	coming := filter(target, func(n Node) bool { return !n.Voter })
	going := filter(voters, func(n Node) bool { return !slices.Contains(target, n) })
	surplus := len(voters) > len(target)
	// A number of voters that is kept, and that the zones do not call for, is remembered by nothing
	// else. It must not drop, so there the replacement comes first.
	if i := slices.IndexFunc(going, down); i >= 0 && (surplus || !l.keeps || len(target) <= 3 || l.byZone && len(target) <= l.size) {
		return Step{ID: going[i].ID}
	}
	byCrowd := func(a, b Node) int { return l.inSite(voters, a) - l.inSite(voters, b) }
	switch {
	case surplus:
		return Step{ID: slices.MaxFunc(going, byCrowd).ID}
	case len(coming) > 0:
		return Step{ID: slices.MinFunc(coming, byCrowd).ID, Vote: true}
	}
	return Step{}
}

// spare returns how many more of the voters may fail. It is negative without a majority.
func spare(voters []Node) int {
	return len(voters) - len(filter(voters, down)) - majority(len(voters))
}

func majority(voters int) int { return voters/2 + 1 }

func down(n Node) bool { return n.Health != Up }

func filter(nodes []Node, keep func(Node) bool) []Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n Node) bool { return !keep(n) })
}
