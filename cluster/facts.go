package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/fitness"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
	"github.com/conclave-secrets/conclave/internal/upgrade"
)

// This file supplies package fitness with facts, and acts on outdated members and slow disks.

// Fitness returns what this node accepts from a member that the Network has admitted.
func (n *Node) Fitness(member string) fitness.Verdict { return fitness.Of(n.factsOf(member)) }

func (n *Node) isOutdated(id raft.ServerID) bool {
	return n.Fitness(string(id)).Reason == fitness.Outdated
}

// factsOf returns what this node knows without a report of the member.
func (n *Node) factsOf(member string) fitness.Facts {
	f := fitness.Facts{HasOtherHistory: n.conflicts.has(member)}
	if n.cfg.Formats != nil && !inject.Off("outdated-peer") {
		f.Format, f.CommittedFormat = n.cfg.Formats.Of(member)
	}
	if n.cfg.Formats != nil && !inject.Off("unsupported-peer") {
		f.OldestFormat = n.cfg.Formats.Oldest()
	}
	return f
}

// candidate adds a member's report and its place in the roster. An empty roster keeps all members.
func (m *member) candidate(wanted []Member) fitness.Candidate {
	c := fitness.Candidate{ID: string(m.ID), Facts: m.known, Index: m.index}
	c.HasVote, c.IsUnready = m.votes(), !m.ready
	c.HasFullDisk, c.HasSlowDisk, c.HasYielded = m.full, m.slow, m.yielded
	if i := slices.IndexFunc(wanted, func(w Member) bool { return w.ID == c.ID }); i >= 0 {
		c.IsReplica, c.IsPreferred = wanted[i].Replica, wanted[i].Preferred
	} else {
		c.IsRemoved = len(wanted) > 0
	}
	return c
}

// self describes this node as its leader would see it.
func (n *Node) self() *member {
	return &member{Server: raft.Server{ID: raft.ServerID(n.cfg.ID)}, report: n.report(0), self: true}
}

func (n *Node) noteSync(took time.Duration) {
	n.syncs.Add(took)
	if n.cfg.OnSync != nil {
		n.cfg.OnSync(took)
	}
}

func (n *Node) hasSlowDisk() bool {
	return max(n.syncs.Median(), n.cfg.AuditSyncs.Median()) >= fitness.SlowSync
}

// hasFastQuorum reports whether a quorum without the leader has quickly stored an entry since the
// leader's disk became slow. An earlier sync proves nothing, because all disks can slow down
// together.
func (t *leadership) hasFastQuorum(members []member) bool {
	voters, fast := 0, 0
	for _, m := range members {
		if !m.votes() {
			continue
		}
		voters++
		isProven := m.fast && m.index > t.beforeSlow && !m.stalled
		if isProven && !m.self && m.fresh() {
			fast++
		}
	}
	return fast > voters/2 || inject.Off("fast-quorum")
}

func (n *Node) hasYielded() bool {
	at := n.yielded.Load()
	return at != nil && time.Since(*at) < fitness.YieldTime
}

func (n *Node) watchFitness(ctx context.Context) {
	reported := map[raft.ServerID]bool{}
	for sleep.About(ctx, beat) {
		if inst := n.instance.Load(); inst != nil {
			n.reportFitness(inst, reported)
			n.deposeIfOutdated(ctx, inst)
		}
	}
}

// reportFitness updates the alarms, and the set of the members that may have one. Each node reports
// outdated members, because there may be no leader. Only the leader knows the disks of others.
func (n *Node) reportFitness(inst *instance, reported map[raft.ServerID]bool) {
	isSlow := map[raft.ServerID]bool{inst.id: n.hasSlowDisk()}
	if t := n.leadership.Load(); t != nil {
		for _, m := range t.survey() {
			isSlow[m.ID] = m.slow && m.fresh()
		}
	}
	texts := map[raft.ServerID]string{}
	for _, s := range inst.servers() {
		facts := n.factsOf(string(s.ID))
		facts.HasSlowDisk = isSlow[s.ID]
		texts[s.ID] = fitnessAlarm(nameOf(s.ID), facts)
		reported[s.ID] = true
	}
	for id := range reported {
		n.Alarm("fitness/"+string(id), texts[id])
		if texts[id] == "" {
			delete(reported, id)
		}
	}
}

// fitnessAlarm returns "" for the reasons that have their own alarm, or need none.
func fitnessAlarm(name string, f fitness.Facts) string {
	switch fitness.Of(f).Reason {
	case fitness.Outdated:
		return fmt.Sprintf("%s is outdated: its version of Conclave does not support storage format %d, so it votes but serves nothing; "+
			"install the version of the other nodes on it, and restart it with its data", name, f.CommittedFormat)
	case fitness.Unsupported:
		return upgrade.Unsupported(name) + "; until then, this node takes no part in the cluster"
	case fitness.SlowDisk:
		return fmt.Sprintf("%s has a slow disk: its syncs take %v or more, so it leads only if too few other voters are fast; check its storage", name, fitness.SlowSync)
	}
	return ""
}
