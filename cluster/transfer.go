package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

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
	to, err := t.node.successor(t.survey(), req.to)
	if err != nil && req.to == "" {
		to, err = successorOfLeaver(t.survey(), t.node.roster())
	}
	if err != nil {
		req.result <- err
		return nil
	}
	err = t.transferTo(to)
	req.result <- err
	return t.resume(ctx, err)
}

// transferIfUnfit hands over when this node may not lead and another one may, or has no room for
// writes and another one has.
func (t *leadership) transferIfUnfit(ctx context.Context, members []member) error {
	n := t.node
	if n.mayLead() {
		if !n.cfg.Full() {
			return nil
		}
		members = slices.DeleteFunc(members, func(m member) bool { return m.full })
	}
	if n.cfg.Stay() || n.stalled() || time.Since(t.offered) < 3*t.node.election() {
		return nil
	}
	to, err := n.successor(members, "")
	if err != nil {
		return nil
	}
	t.offered = time.Now()
	return t.resume(ctx, t.transferTo(to))
}

// transferBeforeStop hands over before this node stops: to one that may lead, or else to any that
// answers.
func (t *leadership) transferBeforeStop() {
	members := t.survey()
	to, err := t.node.successor(members, "")
	for _, m := range members {
		if err != nil && !m.self && m.votes() && m.fresh() {
			to, err = m.Server, nil
		}
	}
	if err == nil && t.stands() {
		_ = t.transferTo(to)
	}
}

func (t *leadership) transferTo(to raft.Server) error {
	t.node.log.Info("transferring leadership", "to", to.ID)
	inject.Reached("transferring leadership")
	// What is under way now would have an unknown outcome.
	defer t.node.queue.hold(t.node.election() / 4)()
	if err := t.instance.LeadershipTransferToServer(to.ID, to.Address).Error(); err != nil {
		return fault.Wrap(err, fault.Unavailable, "%s did not take over in time; this node is still the leader", to.ID)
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

// successor looks in the preferred datacenter first, and then among the voters that stay, so that
// leadership need not move twice.
func (n *Node) successor(members []member, name string) (raft.Server, error) {
	wanted := n.roster()
	preferred := slices.DeleteFunc(slices.Clone(members), func(m member) bool {
		return m.full || !slices.ContainsFunc(wanted, func(w Member) bool { return w.Preferred && w.ID == string(m.ID) })
	})
	for _, group := range [][]member{staying(preferred, wanted), staying(members, wanted)} {
		if to, err := successor(group, name); err == nil {
			return to, nil
		}
	}
	return successor(members, name)
}

// successor picks the member that may lead, if possible one with room on its disk, and has most of
// the log; or the one that is named.
func successor(members []member, name string) (raft.Server, error) {
	var best *member
	for i := range members {
		m := &members[i]
		switch {
		case name != "" && !named(string(m.ID), name):
		case name != "" && !(m.votes() && m.fresh() && m.ready):
			return m.Server, fault.New(fault.Precondition, "%s cannot become leader: it must be a reachable, unsealed voter with a correct clock", m.ID)
		case m.self || !m.votes() || !m.fresh() || !m.ready:
		case best == nil || best.full && !m.full || best.full == m.full && m.index > best.index:
			best = m
		}
	}
	switch {
	case best != nil:
		return best.Server, nil
	case name != "":
		return raft.Server{}, fault.New(fault.NotFound, "there is no member %s", name)
	}
	return raft.Server{}, fault.New(fault.Precondition, "no other member can become leader: each is sealed, unreachable or not a voter")
}
