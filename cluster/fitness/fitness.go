// Package fitness decides what a member may do. It is pure: the transport, the comparison of
// histories and the probes supply facts, and act on the verdict.
//
//  1. Facts reject. Measurements only rank.
//  2. Only identity, history and an unsupported version stop Raft messages. A disk never costs a
//     vote, and neither does a version once the cluster has a supported storage format.
package fitness

import "time"

// Facts are what a node knows of a member. The zero value is a healthy member.
type Facts struct {
	// IsRemoved is set if the state has no such member. HasVote says that Raft still counts it.
	IsRemoved, HasVote bool
	HasOtherHistory    bool
	// Format is the newest storage format that the member has declared, or 0 without a connection.
	Format, CommittedFormat uint32
	// OldestFormat is the oldest storage format in which this node writes.
	OldestFormat uint32
	// IsUnready is set if the member is sealed or stalled, or has a wrong clock or state.
	IsUnready bool
	// IsReplica is set if the member must not keep a vote.
	IsReplica   bool
	HasFullDisk bool
	HasSlowDisk bool
	// HasYielded is set for YieldTime after a slow disk has made the member hand over.
	HasYielded bool
}

const (
	// SlowSync is the median of recent syncs from which a disk is slow.
	SlowSync = time.Second
	// FastSync lets a voter make the four syncs of a vote within half an election timeout.
	FastSync = SlowSync / 4
	// YieldTime keeps leadership from circling among disks that are slow only while they lead.
	YieldTime = time.Hour
)

// Reason is the worst fact about a member. A lower one makes a better leader.
type Reason int

// From Unready on, a member cannot serve as the leader.
const (
	Fit Reason = iota
	SlowDisk
	FullDisk
	Replica
	Unready
	Removed
	Outdated
	OtherHistory
	Unsupported
)

// Verdict says what a node accepts from a member.
type Verdict struct {
	Reason Reason
	// MayConnect covers comparisons of histories.
	MayConnect bool
	// MayReplicate covers entries, snapshots and votes.
	MayReplicate bool
	// MayProbe covers read indexes, proofs of age, and being followed as the leader.
	MayProbe bool
	// MayServe covers forwarded requests and keys.
	MayServe bool
}

// Of returns the verdict on a member.
func Of(f Facts) Verdict {
	switch {
	case f.IsRemoved && !f.HasVote:
		return Verdict{Reason: Removed}
	case f.Format != 0 && max(f.Format, f.CommittedFormat) < f.OldestFormat: // as its leader, this node would raise the format
		return Verdict{Reason: Unsupported, MayConnect: true}
	case f.HasOtherHistory:
		return Verdict{Reason: OtherHistory, MayConnect: true}
	case f.Format != 0 && f.Format < f.CommittedFormat:
		return Verdict{Reason: Outdated, MayConnect: true, MayReplicate: true}
	case f.IsRemoved: // the others may need its vote or its log to complete the removal
		return Verdict{Reason: Removed, MayConnect: true, MayReplicate: true, MayProbe: true}
	}
	return Verdict{Reason: f.condition(), MayConnect: true, MayReplicate: true, MayProbe: true, MayServe: true}
}

func (f Facts) condition() Reason {
	switch {
	case f.IsUnready:
		return Unready
	case f.IsReplica:
		return Replica
	case f.HasFullDisk:
		return FullDisk
	case f.HasSlowDisk, f.HasYielded:
		return SlowDisk
	}
	return Fit
}
