package placement

import (
	"cmp"
	"slices"
)

// layout is what the labels say, whatever the health of the members.
type layout struct {
	sites  int  // that have members which may vote; 0: the cluster has no sites
	byZone bool // the sites are the zones of one datacenter
	size   int  // how many voters there should be: 3 or 5
	keeps  bool // the number of voters is not reduced, except to make it odd
}

func layoutOf(nodes []Node) layout {
	nodes = filter(nodes, func(n Node) bool { return !n.Replica })
	l := layout{size: 3}
	switch {
	case named(nodes, func(n Node) string { return n.Datacenter }) >= 2:
	case named(nodes, func(n Node) string { return n.Zone }) >= 3:
		l.byZone = true
	default:
		return layout{}
	}
	// While labels are still being added, the sites are not known.
	l.keeps = l.byZone || slices.ContainsFunc(nodes, func(n Node) bool { return n.Datacenter == "" })
	zones := map[string]int{}
	for i, n := range nodes {
		if inZone(nodes[:i], n) == 0 {
			zones[l.site(n)]++
		}
	}
	l.sites = len(zones)
	seats := 0
	for _, n := range zones {
		seats += min(n, l.limit(5))
	}
	if seats >= 5 {
		l.size = 5
	}
	return l
}

// named counts the different values of a label.
func named(nodes []Node, label func(Node) string) int {
	values := map[string]bool{}
	for _, n := range nodes {
		values[label(n)] = true
	}
	delete(values, "")
	return len(values)
}

// site returns the site of a member. Those without the label are one site together.
func (l layout) site(n Node) string {
	if l.byZone {
		return n.Zone
	}
	return n.Datacenter
}

// limit returns how many of the voters a site should have at most. Of two sites, one has the
// majority anyway.
func (l layout) limit(voters int) int {
	if l.sites < 3 {
		return voters
	}
	return voters - majority(voters)
}

func (l layout) inSite(nodes []Node, n Node) (count int) {
	for _, m := range nodes {
		count += one(l.site(m) == l.site(n))
	}
	return count
}

// inZone counts the nodes in the zone of n. A member without a zone shares it with nobody.
func inZone(nodes []Node, n Node) (count int) {
	for _, m := range nodes {
		count += one(n.Zone != "" && m.Zone == n.Zone && m.Datacenter == n.Datacenter)
	}
	return count
}

// target returns who should vote: five, or three if only three survive the loss of any site.
func (l layout) target(nodes []Node, voters int) []Node {
	pool := filter(nodes, func(n Node) bool { return n.Voter || n.Steady && !n.Replica })
	least := 3
	if l.keeps {
		least = max(least, voters-1+voters%2)
	}
	few := l.choose(pool, min(least, len(pool)))
	if l.size <= least || len(pool) < l.size {
		return few
	}
	if many := l.choose(pool, l.size); l.survives(many) || !l.survives(few) {
		return many
	}
	return few
}

// choose takes the cheapest member, size times. Zones nest in sites, and each further voter in one
// costs no less than the one before, so this finds the cheapest set. A step towards that set makes
// no other set cheaper in comparison, so the steps come to an end.
func (l layout) choose(pool []Node, size int) (chosen []Node) {
	cost := func(n Node) []int {
		crowd := l.inSite(chosen, n)
		return []int{ // the first weighs most
			one(!n.Leader),
			one(n.Health == Gone),
			one(crowd >= l.limit(size)),
			one(down(n)),
			one(n.Unfit),
			inZone(chosen, n),
			one(!n.Preferred || l.byZone || crowd >= majority(size)),
			crowd,
			one(!n.Voter),
			one(!n.Steady),
		}
	}
	for range size {
		rest := filter(pool, func(n Node) bool { return !slices.Contains(chosen, n) })
		chosen = append(chosen, slices.MinFunc(rest, func(a, b Node) int {
			return cmp.Or(slices.Compare(cost(a), cost(b)), cmp.Compare(a.ID, b.ID))
		}))
	}
	return chosen
}

// survives reports whether a majority of the voters is left after the loss of any one site. Voters
// that are gone are not expected back.
func (l layout) survives(voters []Node) bool {
	there := filter(voters, func(n Node) bool { return n.Health != Gone })
	return !slices.ContainsFunc(there, func(n Node) bool { return len(there)-l.inSite(there, n) < majority(len(voters)) })
}

func one(b bool) int {
	if b {
		return 1
	}
	return 0
}
