package cluster_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/cluster/clustertest"
	"github.com/conclave-secrets/conclave/cluster/wire/wiretest"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/testsupport/testsize"
)

// TestRandomMembershipChanges changes the members, the disks and the network of a cluster in three
// datacenters at random. After each step, it runs the checks of simulation_checks_test.go.
//
// A seed fixes the choices, but not the order of goroutines or Raft's timeouts. A failure therefore
// prints its history.
func TestRandomMembershipChanges(t *testing.T) {
	testsize.Heavy(t)
	t.Parallel()
	first, steps := testsize.Seed(t), testsize.Rounds(40, 20)
	for seed := first; seed < first+uint64(testsize.Rounds(15, 3)); seed++ {
		t.Run(fmt.Sprint("SEED=", seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { newSimulation(t, seed).run(steps) })
		})
	}
}

// simulation is one random history. The first letter of a node's ID is its datacenter.
type simulation struct {
	*clustertest.Cluster
	t      *testing.T
	random *rand.Rand
	began  time.Time
	events []string

	size    int // how many members the operator wants
	joined  int
	written int
	// isolated is the datacenter that is cut off, or "".
	isolated string
	// retired nodes are not started again.
	retired map[*clustertest.Node]bool
	backups []map[*clustertest.Node]clustertest.Backup
	applied map[*clustertest.Node]*appliedSoFar
	settled int
}

var layouts = [][]string{{"b1", "c1"}, {"n2", "b1", "b2", "c1"}, {"n2", "b1", "b2", "c1", "c2"}}

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), began: time.Now(), joined: 2,
		retired: map[*clustertest.Node]bool{}, applied: map[*clustertest.Node]*appliedSoFar{},
	}
	options := []func(*cluster.Config){withHold, datacentersByName}
	if seed%2 == 0 {
		options = append(options, frequentSnapshots)
	}
	s.Cluster = clustertest.New(t, 1, options...)
	s.Write(put("founded", "v"))
	s.backUp() // in which the founder is the only voter
	for _, name := range layouts[seed%3] {
		s.Join(name + ".1")
	}
	s.size = len(s.Nodes)
	s.Net.Delay(wiretest.Lane{}, 2*time.Millisecond)
	time.Sleep(20 * time.Second)
	s.backUp()
	return s
}

func datacentersByName(cfg *cluster.Config) {
	roster := cfg.Roster
	cfg.Roster = func(s *fsm.State) []cluster.Member {
		members := roster(s)
		for i := range members {
			members[i].Datacenter = members[i].ID[:1]
		}
		return members
	}
}

func (s *simulation) run(steps int) {
	defer func() {
		if s.t.Failed() {
			s.t.Logf("history:\n%s\n\nnodes:\n%s", strings.Join(s.events, "\n"), s.describeNodes())
		}
	}()
	actions := []func(){
		s.killNode, s.killLeader, s.loseDatacenter, s.isolateDatacenter, s.moveOutage, s.moveOutage,
		s.startNode, s.repairAll, s.repairAll, s.join, s.remove, s.replace, s.replace,
		s.backUp, s.revertNodes, s.revertNodes, s.startCopy, s.stopCopies,
	}
	for range steps {
		s.write()
		for range 1 + s.random.IntN(2) {
			pick(s, actions)()
			s.cutIsolated()
			time.Sleep(time.Duration(s.random.IntN(1500)) * time.Millisecond)
		}
		if !s.check() {
			return
		}
		s.write()
		if s.random.IntN(3) == 0 { // long enough for votes to move
			time.Sleep(45 * time.Second)
		}
		if !s.check() {
			return
		}
		s.settleDivergence()
	}
	s.repairAll()
	s.check()
	s.t.Logf("%v, %d writes, %d divergences settled", time.Since(s.began).Round(time.Second), s.written, s.settled)
}

func pick[T any](s *simulation, from []T) T { return from[s.random.IntN(len(from))] }

func (s *simulation) note(format string, args ...any) {
	s.events = append(s.events, fmt.Sprintf("%8.1fs  ", time.Since(s.began).Seconds())+fmt.Sprintf(format, args...))
}

func (s *simulation) nodes(matches func(*clustertest.Node) bool) (found []*clustertest.Node) {
	for _, n := range s.Nodes {
		if !s.retired[n] && matches(n) {
			found = append(found, n)
		}
	}
	return found
}

func isCopy(n *clustertest.Node) bool     { return n.Address != n.ID }
func isOriginal(n *clustertest.Node) bool { return !isCopy(n) }
func isLeading(n *clustertest.Node) bool  { return n.Running() && n.IsLeader() }

func (s *simulation) propose(n *clustertest.Node, txn fsm.Txn) bool {
	ctx, cancel := context.WithTimeout(s.t.Context(), 3*time.Second)
	defer cancel()
	_, err := n.Propose(ctx, txn)
	return err == nil
}

// write adds keys at every leader that serves clients. No key is ever changed or deleted.
func (s *simulation) write() {
	for _, leader := range s.nodes(isLeading) {
		for i := s.random.IntN(30); i >= 0 && !isHeld(leader.FSM.State()); i-- {
			s.written++
			if !s.propose(leader, put(fmt.Sprint("key/", s.written), "v")) {
				break
			}
		}
	}
}

func (s *simulation) kill(n *clustertest.Node) {
	if n.Running() {
		s.checkApplied(n)
		s.note("kill %s", n.Address)
		s.Kill(n)
	}
}

func (s *simulation) start(n *clustertest.Node) {
	if !n.Running() {
		s.note("start %s", n.Address)
		s.Start(n)
		s.cutIsolated()
	}
}

func (s *simulation) retire(n *clustertest.Node) {
	s.kill(n)
	s.retired[n] = true
}

func (s *simulation) killNode()  { s.kill(pick(s, s.nodes(isOriginal))) }
func (s *simulation) startNode() { s.start(pick(s, s.nodes(isOriginal))) }

func (s *simulation) killLeader() {
	for _, n := range s.nodes(isLeading) {
		s.kill(n)
	}
}

var datacenters = []string{"n", "b", "c"}

func (s *simulation) loseDatacenter() {
	lost := pick(s, datacenters)
	for _, n := range s.nodes(func(n *clustertest.Node) bool { return n.ID[:1] == lost }) {
		s.kill(n)
	}
}

// moveOutage loses a datacenter, and then starts the nodes that were down before.
func (s *simulation) moveOutage() {
	down := s.nodes(func(n *clustertest.Node) bool { return !n.Running() })
	s.loseDatacenter()
	for _, n := range down {
		s.start(n)
	}
}

func (s *simulation) isolateDatacenter() {
	s.isolated = pick(s, datacenters)
	s.note("isolate the datacenter %s", s.isolated)
	s.reconnect()
}

func (s *simulation) reconnect() {
	s.Net.Heal()
	s.Net.Delay(wiretest.Lane{}, 2*time.Millisecond)
	s.cutIsolated()
}

func (s *simulation) cutIsolated() {
	var inside, outside []string
	for _, n := range s.Nodes {
		if n.ID[:1] == s.isolated {
			inside = append(inside, n.Address)
		} else {
			outside = append(outside, n.Address)
		}
	}
	s.Net.Partition(inside, outside)
}

func (s *simulation) repairAll() {
	s.note("repair the network")
	s.isolated = ""
	s.reconnect()
	for _, n := range s.nodes(isOriginal) {
		s.start(n)
	}
}

func (s *simulation) anyLeader() *clustertest.Node {
	if leaders := s.nodes(isLeading); len(leaders) > 0 {
		return pick(s, leaders)
	}
	return nil
}

func (s *simulation) join() { s.joinIn(pick(s, datacenters)) }

func (s *simulation) joinIn(datacenter string) {
	leader := s.anyLeader()
	if leader == nil || len(s.nodes(isOriginal)) > s.size {
		return
	}
	s.joined++
	n := s.StartEmpty(fmt.Sprintf("%s%d.1", datacenter, s.joined))
	s.cutIsolated()
	s.note("join %s at %s: %v", n.ID, leader.Address, s.propose(leader, fsm.Txn{Changes: clustertest.Admission(n.ID)}))
}

func (s *simulation) remove() {
	if members := s.nodes(isOriginal); len(members) >= max(s.size, 4) {
		s.removeNode(pick(s, members))
	}
}

func (s *simulation) replace() {
	old := pick(s, s.nodes(isOriginal))
	s.joinIn(old.ID[:1])
	time.Sleep(15 * time.Second)
	if len(s.nodes(isOriginal)) > 3 {
		s.removeNode(old)
	}
}

// removeNode leaves the node running for a while, as an operator does.
func (s *simulation) removeNode(n *clustertest.Node) {
	leader := s.anyLeader()
	if leader == nil || !s.propose(leader, fsm.Txn{Changes: clustertest.Removal(n.ID)}) {
		return
	}
	s.note("remove %s at %s", n.ID, leader.Address)
	time.Sleep(5 * time.Second)
	hasItsVote := func(other *clustertest.Node) bool {
		return other != n && other.Running() && slices.Contains(votersOf(other), n.ID)
	}
	if !slices.ContainsFunc(s.nodes(isLeading), hasItsVote) && !n.IsLeader() {
		s.retire(n)
	}
}

func (s *simulation) backUp() {
	s.note("back up all nodes, one at a time")
	set := map[*clustertest.Node]clustertest.Backup{}
	for _, n := range s.nodes(isOriginal) {
		set[n] = s.BackUp(n)
		time.Sleep(time.Duration(s.random.IntN(2000)) * time.Millisecond)
	}
	s.backups = append(s.backups, set)
}

// revertNodes gives some nodes, often a majority, their disks of one backup.
func (s *simulation) revertNodes() {
	number := max(len(s.backups)-1-s.random.IntN(3), 0)
	reverted := s.nodes(func(n *clustertest.Node) bool { return s.backups[number][n].Of != "" && s.random.IntN(3) > 0 })
	for _, n := range reverted {
		s.kill(n)
		s.note("revert %s to backup %d", n.ID, number)
		s.Revert(n, s.backups[number][n])
		delete(s.applied, n)
	}
	for _, i := range s.random.Perm(len(reverted)) {
		s.start(reverted[i])
		time.Sleep(time.Duration(s.random.IntN(2000)) * time.Millisecond)
	}
}

func (s *simulation) startCopy() {
	original, backups := pick(s, s.nodes(isOriginal)), s.backups[len(s.backups)-1]
	if backups[original].Of == "" || len(s.nodes(isCopy)) > 0 {
		return
	}
	s.note("start the copy %s", s.StartCopy(backups[original]).Address)
}

func (s *simulation) stopCopies() {
	for _, n := range s.nodes(isCopy) {
		s.retire(n)
	}
}

// settleDivergence follows the runbook, sooner or later, and keeps either history.
func (s *simulation) settleDivergence() {
	alarmed := s.nodes(func(n *clustertest.Node) bool { return n.Running() && (hasDivergenceAlarm(n) || isHeld(n.FSM.State())) })
	if len(alarmed) == 0 || s.random.IntN(2) == 0 {
		return
	}
	s.settled++
	if n := pick(s, alarmed); n.Leader() != "" {
		s.confirm()
	} else if isOriginal(n) && !clustertest.IsRemoved(n.FSM.State(), n.ID) {
		s.recoverAt(n)
	}
	for range s.size - len(s.nodes(isOriginal)) {
		s.joinIn(datacenters[s.joined%len(datacenters)])
	}
	time.Sleep(15 * time.Second)
}

func (s *simulation) confirm() {
	leader := s.anyLeader()
	if leader == nil || !s.propose(leader, confirmation) {
		return
	}
	s.note("confirm at %s", leader.Address)
	for _, n := range s.nodes(func(n *clustertest.Node) bool { return n.ID != leader.ID && leader.HasOtherHistory(n.ID) }) {
		if isOriginal(n) {
			s.propose(leader, fsm.Txn{Changes: clustertest.Removal(n.ID)})
		}
		s.retire(n)
	}
}

func (s *simulation) recoverAt(survivor *clustertest.Node) {
	for _, n := range s.nodes(func(n *clustertest.Node) bool { return n != survivor }) {
		s.retire(n)
	}
	time.Sleep(10 * time.Second)
	s.note("recover %s", survivor.ID)
	if survivor.Leader() == "" {
		recoverAlone(s.t, s.Cluster, survivor)
	}
	time.Sleep(5 * time.Second)
}

func (s *simulation) describeNodes() string {
	var lines []string
	for _, n := range s.nodes((*clustertest.Node).Running) {
		end, _ := n.Position()
		lines = append(lines, fmt.Sprintf("%s: term %d, log %v, applied %d, leader %q, voters %v, held %v, alarms %q",
			n.Address, n.Term(), end, n.FSM.State().Index(), n.Leader(), votersOf(n), isHeld(n.FSM.State()), n.Alarms()))
	}
	return strings.Join(lines, "\n")
}
