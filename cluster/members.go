package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/placement"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// keepMembers is the leader's job that changes Raft's configuration, one server at a time, until it
// is what the roster says.
func (n *Node) keepMembers(ctx context.Context, _ uint64) error {
	past, troubles := memberHistory{}, troubles{}
	var planned change
	var plannedAt time.Time
	for pause := beat; ctx.Err() == nil; sleep.About(ctx, pause) {
		pause = beat
		t := n.leadership.Load()
		if t == nil {
			continue
		}
		members, wanted := t.survey(), n.roster()
		nodes := past.observe(members, wanted, t.instance.CommitIndex())
		troubles.check(&t.alarms, nodes)
		c := nextChange(members, wanted, nodes)
		if c.hindered != "" {
			t.alarms.raise("members", "%s cannot leave the cluster: %s", nameOf(c.id), c.hindered)
		} else {
			t.alarms.clear("members")
		}
		if c != planned {
			planned, plannedAt = c, time.Now()
		}
		if c.what == "" {
			t.leadWherePreferred(ctx, members, wanted, nodes)
			continue
		}
		if c.what == resign { // transferIfUnfit does that
			continue
		}
		pause = beat / 2 // more changes may follow
		if c.takesVote(members) && !majorityWithout(members, c.id, plannedAt) {
			continue // a voter that has just stopped still has a fresh report
		}
		n.log.Info("changing cluster membership", "change", c.what, "member", c.id)
		if err := n.change(c); err != nil && ctx.Err() == nil {
			n.log.Warn("the membership change failed; retrying", "change", c.what, "member", c.id, "error", fault.Detail(err))
		}
	}
	return nil
}

// change is one step from Raft's configuration to the roster.
type change struct {
	what     string
	id       raft.ServerID
	hindered string // why a member that should go has to stay for now
}

const (
	add     = "add"
	promote = "promote"
	demote  = "demote"
	remove  = "remove"
	resign  = "resign"
)

func (c change) takesVote(members []member) bool {
	return (c.what == remove || c.what == demote) && slices.ContainsFunc(members, func(m member) bool { return m.ID == c.id && m.votes() })
}

// roster returns the members that the state asks for.
func (n *Node) roster() []Member {
	if n.cfg.Roster == nil {
		return nil
	}
	return n.cfg.Roster(n.cfg.FSM.State())
}

// nextChange returns the next step. Who should go goes first, then who is new comes in without a
// vote, then the votes are placed.
func nextChange(members []member, wanted []Member, nodes []placement.Node) change {
	if len(wanted) == 0 {
		return change{}
	}
	var hindered change
	for i := range members {
		c := departure(members, &members[i], wanted)
		if c.what != "" {
			return c
		}
		hindered = cmp.Or(hindered, c)
	}
	if hindered.id != "" {
		return hindered
	}
	for _, w := range wanted {
		if !slices.ContainsFunc(members, func(m member) bool { return string(m.ID) == w.ID }) {
			return change{what: add, id: raft.ServerID(w.ID)}
		}
	}
	switch step := placement.Next(nodes); {
	case step.Vote:
		return change{what: promote, id: raft.ServerID(step.ID)}
	case step.ID != "":
		return change{what: demote, id: raft.ServerID(step.ID)}
	}
	return change{}
}

// departure returns how a member leaves the voters or the cluster, or nothing when it may stay as
// it is.
func departure(members []member, m *member, wanted []Member) change {
	i := slices.IndexFunc(wanted, func(w Member) bool { return w.ID == string(m.ID) })
	stays := i >= 0
	switch {
	case stays && (!wanted[i].Replica || !m.votes()):
		return change{}
	case m.self:
		if to, _ := betterLeader(members, wanted, false); to == "" {
			return change{id: m.ID, hindered: "no other member can become leader: each is sealed, unreachable, leaving or not a voter"}
		}
		return change{what: resign, id: m.ID}
	case m.votes() && !majorityWithout(members, m.ID, time.Time{}):
		return change{id: m.ID, hindered: "the remaining voters would have no quorum; restart or remove the unreachable voters first"}
	case stays:
		return change{what: demote, id: m.ID}
	}
	return change{what: remove, id: m.ID}
}

// majorityWithout reports whether the other voters could go on without a member, counting those
// that have answered a heartbeat sent since a time. A change that they cannot commit would stop the
// cluster for good.
func majorityWithout(members []member, id raft.ServerID, since time.Time) bool {
	voters, alive := 0, 0
	for _, m := range members {
		if m.votes() && m.ID != id {
			voters++
			if m.self || m.fresh() && !m.asked.Before(since) {
				alive++
			}
		}
	}
	return alive > voters/2 || inject.Off("removal-majority")
}

func (n *Node) change(c change) error {
	inst, done := n.use()
	if inst == nil {
		return errStopped
	}
	defer done()
	const enqueue = 5 * time.Second
	switch c.what {
	case add:
		return inst.AddNonvoter(c.id, raft.ServerAddress(c.id), 0, enqueue).Error()
	case promote:
		return inst.AddVoter(c.id, raft.ServerAddress(c.id), 0, enqueue).Error()
	case demote:
		return inst.DemoteVoter(c.id, 0, enqueue).Error()
	}
	return inst.RemoveServer(c.id, 0, enqueue).Error()
}
