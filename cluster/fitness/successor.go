package fitness

import "cmp"

// Candidate is a voter that responds.
type Candidate struct {
	ID string
	Facts
	// IsPreferred is set in the datacenter that should lead.
	IsPreferred bool
	// Index is the end of its log.
	Index uint64
}

// Compare puts the better leader first.
func Compare(a, b Candidate) int {
	return cmp.Or(
		cmp.Compare(Of(a.Facts).Reason, Of(b.Facts).Reason),
		trueFirst(a.IsPreferred, b.IsPreferred),
		cmp.Compare(b.Index, a.Index),
		cmp.Compare(a.ID, b.ID),
	)
}

func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// ShouldYield reports whether a leader hands over to a voter without being asked. A slow leader
// does so only if the other voters have a fast quorum, because slow disks cannot complete an
// election in time.
func ShouldYield(leader, voter Facts, hasFastQuorum bool) bool {
	reason := Of(leader).Reason
	if Of(voter).Reason >= reason {
		return false
	}
	return reason != SlowDisk || leader.HasSlowDisk && hasFastQuorum
}
