package placement

import (
	"cmp"
	"slices"
	"time"
)

// Site tells what a datacenter or a zone means to the cluster.
type Site struct {
	// Zone is empty unless the sites are the zones of one datacenter.
	Datacenter, Zone string
	Nodes, Voters    int
	// Answering counts its members that answer.
	Answering int
	Leads     bool
	// Write is how long a write that enters at its nearest member spends on the network: to the
	// leader and back, and from there to a majority and back. Zero when no member answers.
	Write time.Duration
	// Spare is how many more voters could fail after its loss. Negative: its loss stops the
	// cluster.
	Spare int
}

// Name is the label that tells the site from the others.
func (s Site) Name() string { return cmp.Or(s.Zone, s.Datacenter) }

// Sites describes the sites in the order of their names. Those with only replicas are among them. A
// cluster that is all in one place has none.
func Sites(nodes []Node) (sites []Site) {
	l := layoutOf(nodes)
	if l.sites == 0 && named(nodes, l.site) < 2 {
		return nil
	}
	voters := filter(nodes, func(n Node) bool { return n.Voter })
	up := filter(voters, func(n Node) bool { return !down(n) })
	slices.SortFunc(up, byRoundTrip)
	var commit time.Duration
	if need := majority(len(voters)); len(up) >= need {
		commit = up[need-1].RoundTrip
	}
	for _, n := range nodes {
		s := l.place(n)
		if slices.ContainsFunc(sites, func(t Site) bool { return t.Datacenter == s.Datacenter && t.Zone == s.Zone }) {
			continue
		}
		s.Spare = len(up) - majority(len(voters))
		for _, m := range filter(nodes, func(m Node) bool { return l.place(m) == l.place(n) }) {
			s.Nodes++
			s.Voters += one(m.Voter)
			s.Leads = s.Leads || m.Leader
			if down(m) {
				continue
			}
			s.Spare -= one(m.Voter)
			if s.Answering++; s.Answering == 1 || commit+m.RoundTrip < s.Write {
				s.Write = commit + m.RoundTrip
			}
		}
		sites = append(sites, s)
	}
	slices.SortFunc(sites, func(a, b Site) int {
		return cmp.Or(cmp.Compare(a.Datacenter, b.Datacenter), cmp.Compare(a.Zone, b.Zone))
	})
	return sites
}

func (l layout) place(n Node) Site {
	if l.byZone {
		return Site{Datacenter: n.Datacenter, Zone: n.Zone}
	}
	return Site{Datacenter: n.Datacenter}
}

func byRoundTrip(a, b Node) int { return cmp.Compare(a.RoundTrip, b.RoundTrip) }

// Critical returns the sites whose loss would stop a cluster that has enough sites to survive it.
func Critical(nodes []Node) []Site {
	if layoutOf(nodes).sites < 3 {
		return nil
	}
	return slices.DeleteFunc(Sites(nodes), func(s Site) bool { return s.Spare >= 0 || s.Voters == 0 || s.Answering == 0 })
}
