package cluster_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/fsm"
)

// check reports whether these hold:
//
//   - No node has replaced an entry that it had applied.
//   - Within 30 seconds, each connected quorum has a leader, unless an alarm says why not.
//   - Within 30 seconds, connected nodes have the same history, or an alarm says that they differ
//     and no node serves clients before an operator has chosen one. See mayCompare for removed nodes.
func (s *simulation) check() bool {
	var err error
	for end := time.Now().Add(30 * time.Second); time.Now().Before(end); <-time.After(500 * time.Millisecond) {
		for _, n := range s.nodes((*clustertest.Node).Running) {
			s.checkApplied(n)
		}
		err = nil
		for _, group := range s.connectedGroups() {
			err = errors.Join(err, s.checkProgress(group), checkAgreement(group))
		}
		if err == nil || s.t.Failed() {
			break
		}
	}
	if err != nil {
		s.t.Error(err)
	}
	return !s.t.Failed()
}

// appliedSoFar is what a node has shown since it got its disk.
type appliedSoFar struct {
	state *fsm.State
	entry raft.Log
}

func (s *simulation) checkApplied(n *clustertest.Node) {
	if len(n.Servers()) == 0 { // Raft is starting, or the node has not heard of the cluster
		return
	}
	now := &appliedSoFar{state: n.FSM.State()}
	now.entry, _ = n.LogEntry(now.state.Index())
	before := s.applied[n]
	s.applied[n] = now
	if before == nil {
		return
	}
	if !includesKeys(now.state, before.state) {
		s.t.Errorf("%s has lost writes that it had applied by index %d", n.Address, before.state.Index())
	}
	entry, found := n.LogEntry(before.entry.Index)
	isSame := entry.Term == before.entry.Term && bytes.Equal(entry.Data, before.entry.Data)
	if found && !isSame {
		s.t.Errorf("%s has replaced the applied entry %d", n.Address, entry.Index)
	}
}

func includesKeys(all, some *fsm.State) bool {
	for name := range some.Scan(fsm.Open("key/")) {
		if _, found := all.Get(name); !found {
			return false
		}
	}
	return true
}

// connectedGroups returns the running nodes on either side of the partition, without the copies.
func (s *simulation) connectedGroups() [][]*clustertest.Node {
	running := s.nodes((*clustertest.Node).Running)
	var inside, outside []*clustertest.Node
	for _, n := range running {
		switch {
		case isCopy(n):
		case n.ID[:1] == s.isolated:
			inside = append(inside, n)
		default:
			outside = append(outside, n)
		}
	}
	return [][]*clustertest.Node{inside, outside}
}

func (s *simulation) checkProgress(group []*clustertest.Node) error {
	candidate := slices.IndexFunc(group, func(n *clustertest.Node) bool { return isElectable(n, group) })
	if candidate < 0 || slices.ContainsFunc(group, hasDivergenceAlarm) {
		return nil
	}
	for _, n := range group {
		if s.canRead(n) {
			return nil
		}
	}
	return fmt.Errorf("no leader after 30 s, although a quorum of %v could elect %s", votersOf(group[candidate]), group[candidate].Address)
}

func (s *simulation) canRead(n *clustertest.Node) bool {
	if !n.IsLeader() {
		return false
	}
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
	defer cancel()
	_, _, err := n.View(ctx)
	return err == nil
}

// isElectable applies the rules of the Raft dissertation: a majority of the candidate's own
// configuration has no newer log.
func isElectable(candidate *clustertest.Node, group []*clustertest.Node) bool {
	voters, votes := votersOf(candidate), 0
	own, _ := candidate.Position()
	for _, n := range group {
		theirs, _ := n.Position()
		if slices.Contains(voters, n.ID) && mayConnect(n, candidate) && !theirs.After(own) {
			votes++
		}
	}
	return slices.Contains(voters, candidate.ID) && votes > len(voters)/2
}

func mayConnect(a, b *clustertest.Node) bool {
	return a == b || accepts(a, b.ID) && accepts(b, a.ID)
}

func accepts(n *clustertest.Node, member string) bool {
	return !clustertest.IsRemoved(n.FSM.State(), member) || slices.Contains(votersOf(n), member)
}

// mayCompare reports whether a, or its leader on its behalf, compares histories with b. If b has
// removed that leader, package server seals the leader and its followers instead, which
// e2e/recovery.TestRemovedLeaderSealsANewFollower checks.
func mayCompare(a, b *clustertest.Node) bool {
	leader := a.Leader()
	return hasMember(a, b.ID) && mayConnect(a, b) && (leader == "" || accepts(b, leader))
}

func votersOf(n *clustertest.Node) (ids []string) {
	for _, s := range n.Servers() {
		if s.Voter {
			ids = append(ids, s.ID)
		}
	}
	return ids
}

func checkAgreement(group []*clustertest.Node) error {
	for _, a := range group {
		for _, b := range group {
			if !mayCompare(a, b) || haveSameHistory(a.FSM.State(), b.FSM.State()) {
				continue
			}
			if !slices.ContainsFunc(group, hasDivergenceAlarm) {
				return fmt.Errorf("%s and %s have different states, and no node has an alarm", a.Address, b.Address)
			}
			if servesUnconfirmed(a) {
				return fmt.Errorf("%s serves clients, although the state of %s is different", a.Address, b.Address)
			}
		}
	}
	return nil
}

func hasMember(n *clustertest.Node, id string) bool {
	for _, s := range n.Servers() {
		if s.ID == id {
			return true
		}
	}
	return false
}

func haveSameHistory(a, b *fsm.State) bool {
	switch {
	case a.Index() == b.Index():
		return a.Digest() == b.Digest()
	case a.Index() < b.Index():
		return includesKeys(b, a)
	}
	return includesKeys(a, b)
}

// servesUnconfirmed reports whether a node serves clients from a state that was never on hold.
func servesUnconfirmed(n *clustertest.Node) bool {
	_, wasHeld := n.FSM.State().Get(heldName)
	return n.IsLeader() && n.Serving() == nil && !wasHeld
}
