package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/crypto/secret"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
	"github.com/conclave-secrets/conclave/seal"
	"github.com/conclave-secrets/conclave/transport/raftnet"
)

// survivor is what a node without a leader has seen of others that live, since its start. Their
// operator stops them before one goes on alone, and it should be the one with the newest log.
type survivor struct {
	mu    sync.Mutex
	logs  map[string]cluster.Position // by node id
	alone sync.Mutex                  // held by the one recovery at a time
}

// PlanRecovery implements conclavev1.LocalServer.
func (l *local) PlanRecovery(ctx context.Context, _ *conclavev1.PlanRecoveryRequest) (*conclavev1.RecoveryPlan, error) {
	whole, end, err := l.node.cluster.Replay(ctx)
	if err != nil {
		return nil, err
	}
	return l.node.planRecovery(ctx, whole, end)
}

// planRecovery takes the state that results from the whole log, and the end of that log.
func (n *node) planRecovery(ctx context.Context, whole *fsm.State, own cluster.Position) (*conclavev1.RecoveryPlan, error) {
	if member.All(whole)[member.ServerID(n.identity.ID, n.identity.Incarnation)] == nil {
		return nil, fault.New(fault.Precondition, "%s was removed from the cluster or never finished joining it; recover on another node, or restore a snapshot", n.identity.ID)
	}
	params, err := n.sealParams(whole)
	if err != nil {
		return nil, err
	}
	plan := &conclavev1.RecoveryPlan{NodeId: n.identity.ID, Threshold: uint32(params.Threshold)}
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	began, servers := time.Now(), n.cluster.Servers()
	// A member that takes this node for removed, or for a copy, tells it no position.
	announced, heard := make([]bool, len(servers)), make([]raftnet.Reception, len(servers))
	var asked sync.WaitGroup
	for i, s := range servers {
		m := &conclavev1.RecoveryPlan_Member{NodeId: member.NodeID(s.ID), Voter: s.Voter}
		plan.Members = append(plan.Members, m)
		if m.NodeId == n.identity.ID {
			m.Answers, m.Term, m.Index = true, own.Term, own.Index
			continue
		}
		asked.Go(func() {
			at, err := n.peers.Position(ctx, s.ID)
			m.Answers, m.Term, m.Index = err == nil || fault.Is(err, fault.Unimplemented), at.Term, at.Index
		})
		asked.Go(func() {
			heard[i], announced[i] = n.announce(ctx, s.ID, nil)
		})
	}
	asked.Wait()
	rejecting := n.refusals.since(began)
	for i, m := range plan.Members {
		m.Answers = m.Answers || announced[i] || slices.Contains(rejecting, m.NodeId)
	}
	plan.Hindrance = cmp.Or(n.whyRejected(rejecting, heard), n.hindrance(plan.Members, own))
	return plan, nil
}

// whyRejected says why running members do not take this process for a member, or returns "".
func (n *node) whyRejected(rejecting []string, heard []raftnet.Reception) string {
	const outcome = "a recovery here would create a second cluster with old secrets"
	if i := slices.IndexFunc(heard, func(r raftnet.Reception) bool { return r.Rival != "" }); i >= 0 {
		return fmt.Sprintf("this process is a copy of %s, which is running at %s; %s. Stop this process", n.identity.ID, heard[i].Rival, outcome)
	}
	if len(rejecting) > 0 {
		return fmt.Sprintf("running nodes reject this node (%s), so the cluster has removed or replaced %s; %s. "+
			"Stop this node, and join it again with an empty data directory", strings.Join(rejecting, ", "), n.identity.ID, outcome)
	}
	if slices.ContainsFunc(heard, func(r raftnet.Reception) bool { return r.Recorded != "" && r.Recorded != n.peerAddress() }) {
		return fmt.Sprintf("running nodes have another address for %s; %s. To approve its move, run 'conclave operator unseal' on it", n.identity.ID, outcome)
	}
	return ""
}

// hindrance says why this node must not go on alone.
func (n *node) hindrance(members []*conclavev1.RecoveryPlan_Member, own cluster.Position) string {
	if leader := n.cluster.Leader(); leader != "" {
		return fmt.Sprintf("the cluster has a leader, %s: there is nothing to recover", member.NodeID(leader))
	}
	n.survivor.mu.Lock()
	defer n.survivor.mu.Unlock()
	if n.survivor.logs == nil {
		n.survivor.logs = map[string]cluster.Position{}
	}
	otherHistory := map[string]bool{}
	for _, s := range n.cluster.Servers() {
		otherHistory[member.NodeID(s.ID)] = n.cluster.HasOtherHistory(s.ID)
	}
	_, diverged := n.cluster.Divergence()
	newest, silent, answering := "", "", []string{}
	for _, m := range members {
		if m.NodeId == n.identity.ID {
			continue
		}
		if m.Answers && m.Index == 0 {
			silent = m.NodeId
		} else if m.Answers {
			n.survivor.logs[m.NodeId] = cluster.Position{Term: m.Term, Index: m.Index}
			answering = append(answering, m.NodeId)
		}
		if otherHistory[m.NodeId] { // its log is neither newer nor older
			continue
		}
		if at := n.survivor.logs[m.NodeId]; at.After(own) && (newest == "" || at.After(n.survivor.logs[newest])) {
			newest = m.NodeId
		}
	}
	if diverged && newest == "" { // the alarm asks to stop the other nodes before the recovery
		newest = member.NodeID(n.cluster.NewestOfHistory())
	}
	switch {
	case silent != "":
		return fmt.Sprintf("%s is running but does not report its log position, which may be newer: start it with the same version as this node and try again. If its data is lost, stop it", silent)
	case newest != "" && newest != n.identity.ID:
		return fmt.Sprintf("the log of %s is newer than this node's log: stop all nodes except %[1]s, and recover there. If %[1]s is also lost, restart this node first", newest)
	case len(answering) > 0 && diverged:
		return fmt.Sprintf("%s still responds: to keep the history of %s, stop all other nodes and try again", strings.Join(answering, ", "), n.identity.ID)
	case len(answering) > 0:
		return fmt.Sprintf("%s still responds: if quorum is permanently lost, stop it and try again", strings.Join(answering, ", "))
	}
	return ""
}

// sealParams describes the shares that authorize a recovery. A sealed node needs those that open
// its whole log. An unsealed one ignores a rekey that it has not applied, because the new shares
// may never have reached their holders.
func (n *node) sealParams(whole *fsm.State) (seal.Params, error) {
	if !n.core.Sealed() {
		whole = n.state.State()
	}
	r, _ := whole.Get(fsm.Open(state.OpenParams))
	return seal.ParseParams(r.Value)
}

// Recover implements conclavev1.LocalServer.
func (l *local) Recover(ctx context.Context, in *conclavev1.RecoverRequest) (*conclavev1.RecoverResponse, error) {
	n := l.node
	if !n.survivor.alone.TryLock() {
		return nil, fault.New(fault.Precondition, "a recovery of this node is already in progress")
	}
	defer n.survivor.alone.Unlock()
	whole, end, err := n.cluster.Replay(ctx)
	if err != nil {
		return nil, err
	}
	plan, err := n.planRecovery(ctx, whole, end)
	if err != nil {
		return nil, err
	}
	if err := n.checkShares(whole, in.Shares); err != nil {
		return nil, err
	}
	if plan.Hindrance != "" {
		return nil, fault.New(fault.Precondition, "%s", plan.Hindrance)
	}
	changes, removed, err := member.Alone(whole, n.identity.ID)
	if err != nil {
		return nil, err
	}
	lost := &conclavev1.LostWrites{Cause: withdrawal.Recovery, Cluster: state.Cluster(whole), Nodes: member.NodeIDs(whole)}
	if index, at := n.cluster.LastEntry(func(time.Time) bool { return true }); index != 0 {
		lost.Revision, lost.Since = index, timestamppb.New(at)
	}
	loss := hold.Loss{LostWrites: lost, Hold: "quorum was lost, and " + n.identity.ID + " was recovered as a single-node cluster"}
	if d, diverged := n.cluster.Divergence(); diverged {
		loss.Hold = "the nodes had different histories, and " + n.identity.ID + " was recovered with its own as a single-node cluster"
		includeDiscarded(&loss, d)
	}
	timeline, err := hold.BeginTimeline(whole, loss, time.Now())
	if err != nil {
		return nil, err
	}
	n.logger.Warn("recovering without the other nodes", "removed", removed)
	if err := n.cluster.Recover(ctx, end, fsm.Txn{Changes: append(changes, timeline.Changes...)}); err != nil {
		return nil, err
	}
	// From here on the node is the cluster, also if this fails and the operator unseals it by hand.
	if err := n.openAlone(ctx, in.Shares); err != nil {
		return nil, fault.Wrap(err, fault.Unavailable, "this node is now a single-node cluster, but is still sealed: run 'conclave operator unseal'")
	}
	return &conclavev1.RecoverResponse{Removed: removed}, n.core.Members().EndRecovery(ctx)
}

// checkShares makes sure that the holders agree. Nobody else can tell: there is no leader.
func (n *node) checkShares(whole *fsm.State, shares []string) error {
	params, err := n.sealParams(whole)
	if err != nil {
		return err
	}
	ceremony := seal.NewCeremony(state.Cluster(whole), params)
	defer ceremony.Reset()
	for _, text := range shares {
		share := secret.Copy([]byte(text))
		_, root, err := ceremony.Add(share)
		share.Wipe()
		if err != nil {
			return err
		}
		if root != nil {
			root.Wipe()
			return nil
		}
	}
	return fault.New(fault.Invalid, "%d key shares are required, but %d were given", params.Threshold, len(shares))
}

// openAlone waits until this node leads, and unseals it.
func (n *node) openAlone(ctx context.Context, shares []string) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for !n.cluster.IsLeader() {
		if !sleep.For(ctx, 50*time.Millisecond) {
			return errors.New("the node is not the leader yet")
		}
	}
	n.move.forget() // or these shares would add to an earlier attempt
	for _, share := range shares {
		if !n.core.Sealed() {
			break
		}
		if _, err := n.submitShare(ctx, []byte(share)); err != nil {
			return err
		}
	}
	return nil
}

// submitShare submits a key share that this node has received in another way.
func (n *node) submitShare(ctx context.Context, share []byte) (*conclavev1.UnsealResponse, error) {
	return n.core.Unseal(ctx, &core.Request{ID: state.NewID(), Edge: "socket", Ops: []core.Op{{
		Verb: engine.Write, Path: "sys/unseal", Input: &conclavev1.UnsealRequest{Share: share},
	}}})
}
