package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/fitness"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

type transfer struct {
	to     string
	result chan error
}

// Transfer hands leadership to a member, named by its server id or its name, or to the best one
// when to is empty. It returns the new leader.
func (n *Node) Transfer(ctx context.Context, to string) (string, error) {
	t := n.leadership.Load()
	if t == nil {
		return "", n.notLeading()
	}
	if to != "" && named(n.cfg.ID, to) {
		return n.cfg.ID, nil // the call is repeated, because the answer went with the old leader
	}
	req := transfer{to: to, result: make(chan error, 1)}
	select {
	case t.transfers <- req:
	case <-t.ctx.Done():
		return "", n.notLeading()
	case <-ctx.Done():
		return "", fault.From(ctx.Err())
	}
	if err := <-req.result; err != nil {
		return "", err
	}
	for end := time.Now().Add(n.cfg.Patience); time.Now().Before(end) && ctx.Err() == nil; sleep.For(ctx, minPause) {
		if leader := n.Leader(); leader != "" && leader != n.cfg.ID {
			return leader, nil
		}
	}
	return "", fault.New(fault.Unavailable, "this node is no longer the leader, and the new leader is not known yet; try again in a moment")
}

func (n *Node) notLeading() error {
	switch leader := n.Leader(); leader {
	case "":
		return errNoLeader
	case n.cfg.ID:
		return errElected
	default:
		return fault.New(fault.Unavailable, "this node is not the leader; send the request to %s", leader)
	}
}

// serveTransfer carries out a transfer that somebody has asked for.
func (t *leadership) serveTransfer(ctx context.Context, req transfer) error {
	to, err := requestedSuccessor(t.survey(), t.node.roster(), req.to)
	if err != nil {
		req.result <- err
		return nil
	}
	err = t.transferTo(to)
	req.result <- err
	return t.resume(ctx, err)
}

// transferIfUnfit hands over if another voter would be a better leader.
func (t *leadership) transferIfUnfit(ctx context.Context, members []member) error {
	n := t.node
	if n.stalled() || time.Since(t.offered) < 3*n.election() {
		return nil
	}
	var wanted []Member
	if n.leadership.Load() == t { // until then, the state can lack members
		wanted = n.roster()
	}
	to, reason := betterLeader(members, wanted, t.hasFastQuorum(members))
	// A removed leader rejects key shares, so it must not stay to collect them.
	if stays := n.cfg.Stay() && reason != fitness.Removed; stays || to == "" {
		return nil
	}
	t.offered = time.Now()
	if reason == fitness.SlowDisk {
		n.log.Warn("this node has a slow disk, and avoids the leadership for an hour")
		n.yielded.Store(new(time.Now()))
		inject.Reached("slow leader")
	}
	return t.resume(ctx, t.transferTo(to))
}

// transferBeforeStop hands over before this node stops, if need be to a sealed voter.
func (t *leadership) transferBeforeStop() {
	to := successor(t.survey(), t.node.roster(), func(c fitness.Candidate) bool { return fitness.Of(c.Facts).MayServe })
	if to != "" && t.stands() {
		_ = t.transferTo(to)
	}
}

func (t *leadership) transferTo(to string) error {
	t.node.log.Info("transferring leadership", "to", to)
	inject.Reached("transferring leadership")
	// What is under way now would have an unknown outcome.
	defer t.node.queue.hold(t.node.election() / 4)()
	if err := t.instance.LeadershipTransferToServer(raft.ServerID(to), raft.ServerAddress(to)).Error(); err != nil {
		return fault.Wrap(err, fault.Unavailable, "%s did not take over in time; this node is still the leader", to)
	}
	return nil
}

// resume makes sure that writes go on after a transfer that has failed.
func (t *leadership) resume(ctx context.Context, failed error) error {
	if failed == nil {
		return nil
	}
	if err := t.open(ctx); errors.Is(err, errStuck) {
		return err
	}
	return nil
}

// named reports whether a member is meant by its server id or by its name.
func named(id, name string) bool { return id == name || strings.HasPrefix(id, name+".") }

// successor returns the best acceptable one of the other voters that respond, or "".
func successor(members []member, wanted []Member, accepts func(fitness.Candidate) bool) string {
	var all []fitness.Candidate
	for _, m := range members {
		isAvailable := !m.self && m.votes() && m.fresh()
		if c := m.candidate(wanted); isAvailable && accepts(c) {
			all = append(all, c)
		}
	}
	if len(all) == 0 {
		return ""
	}
	return slices.MinFunc(all, fitness.Compare).ID
}

// betterLeader returns the voter to which the leader should yield, or "", and the leader's reason.
func betterLeader(members []member, wanted []Member, hasFastQuorum bool) (to string, reason fitness.Reason) {
	i := slices.IndexFunc(members, func(m member) bool { return m.self })
	if i < 0 { // Raft is about to step down
		return "", fitness.Removed
	}
	own := members[i].candidate(wanted).Facts
	to = successor(members, wanted, func(c fitness.Candidate) bool {
		return fitness.ShouldYield(own, c.Facts, hasFastQuorum) && !(c.IsUnready && inject.Off("sealed-successor"))
	})
	return to, fitness.Of(own).Reason
}

// requestedSuccessor returns the named voter, or the best one if the name is empty.
func requestedSuccessor(members []member, wanted []Member, name string) (string, error) {
	if name != "" {
		members = slices.DeleteFunc(members, func(m member) bool { return !named(string(m.ID), name) })
	}
	to := successor(members, wanted, func(c fitness.Candidate) bool { return fitness.Of(c.Facts).Reason < fitness.Unready })
	switch {
	case to != "":
		return to, nil
	case name == "":
		return "", fault.New(fault.Precondition, "no other member can become leader: each is sealed, unreachable or not a voter")
	case len(members) == 0:
		return "", fault.New(fault.NotFound, "there is no member %s", name)
	}
	return "", fault.New(fault.Precondition, "%s cannot become leader: it must be a reachable, unsealed voter with a correct clock and the cluster's version", members[0].ID)
}
