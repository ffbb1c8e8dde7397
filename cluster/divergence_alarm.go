package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// divergenceAlarm is the ID of the alarm about different histories.
const divergenceAlarm = "divergence"

// reportDivergence keeps the alarm and the file current. Only watchHistories calls it.
func (n *Node) reportDivergence(inst *instance) {
	if err := n.saveDivergence(n.unrecordedDivergence()); err != nil {
		n.Alarm(divergenceAlarm+"/file", fmt.Sprintf("%s cannot save that the nodes have different histories; check its disk: %v", nameOf(n.cfg.ID), err))
	} else {
		n.Alarm(divergenceAlarm+"/file", "")
	}
	n.Alarm(divergenceAlarm, n.divergenceText(inst))
}

// divergenceText returns the alarm's message, or "" if this node knows no member with another
// history.
func (n *Node) divergenceText(inst *instance) string {
	var others []string
	var described *Divergence
	confirmedThere := false
	members := n.otherMembers(inst)
	for peer, c := range n.conflicts.all() {
		// A node can be a member only in the other history, and is reported while it runs.
		hasStopped := c.theirs != nil && !c.isRecent()
		if hasStopped && !slices.Contains(members, peer) {
			continue
		}
		others = append(others, nameOf(peer))
		if c.divergence == nil {
			continue
		}
		if described == nil || isAhead(c.divergence.Sides[1], described.Sides[1]) {
			described = c.divergence
		}
		confirmedThere = confirmedThere || c.theirs.Confirmed > c.divergence.Base
	}
	slices.Sort(others)
	self, them := nameOf(n.cfg.ID), strings.Join(others, ", ")
	switch {
	case described != nil && n.confirmedAt(n.cfg.FSM.State()) > described.Base:
		return fmt.Sprintf("an operator has discarded the history of %s; stop each such node, remove it if 'conclave operator members' lists it, "+
			"keep its audit directory, and join it again with an empty data directory", them)
	case confirmedThere:
		return fmt.Sprintf("an operator has confirmed the history of %s, which differs from that of %s; "+
			"remove %[2]s there, keep its audit directory, and join it again with an empty data directory", them, self)
	case described != nil:
		return fmt.Sprintf("%s. To keep the history of %s, %s. To keep that of %s, %s",
			described, self, howToKeep(n.hasQuorum(inst), nameOf(n.NewestOfHistory())), them, howToKeep(n.otherSideHasQuorum(), nameOf(described.Sides[1].Member)))
	}
	if d := n.unrecordedDivergence(); d != nil {
		return fmt.Sprintf("%s. This node serves no requests until it has a leader. If it cannot have one, "+
			"stop all other nodes and run 'conclave operator recover' on the node with the newest log of the history that you keep", d)
	}
	if len(others) > 0 {
		return fmt.Sprintf("%s has rejected entries of %s that would replace its own, because nodes were restored from old disks. "+
			"The other history is not on hold, because that node is unreachable or runs an unsupported version: stop it", self, them)
	}
	return ""
}

// isAhead orders the nodes of one history, so that the alarm names the same one each time.
func isAhead(a, b Side) bool {
	return cmp.Or(cmp.Compare(a.End.Term, b.End.Term), cmp.Compare(a.End.Index, b.End.Index), cmp.Compare(b.Member, a.Member)) > 0
}

// otherSideHasQuorum reports whether a member with another history has had a quorum.
func (n *Node) otherSideHasQuorum() bool {
	for _, c := range n.conflicts.all() {
		if c.theirs != nil && c.theirs.HasQuorum {
			return true
		}
	}
	return false
}

func howToKeep(hasQuorum bool, node string) string {
	if hasQuorum {
		return "stop the nodes with the other history and run 'conclave operator confirm' with CONCLAVE_ADDR set to the address of " + node
	}
	return "stop all other nodes and run 'conclave operator recover' on " + node
}
