// Package checkpoint has a cluster sign where the audit logs of its nodes end (G5), and notices
// when all its disks were rolled back (G9).
//
// The leader asks each node for the head of its log, signs all heads together, and commits the
// result to the open area, see leader.go. Each node copies the newest checkpoint into its own log,
// from where it reaches the sinks, and into its checkpoint file, see node.go and rollback.go.
package checkpoint

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/engine/impact"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

const (
	// openNewest holds the text of the newest checkpoint. It is in the open area, so that sealed
	// nodes can read it.
	openNewest = state.OpenCheckpoint
)

// Options are from the configuration of a node.
type Options struct {
	// Interval is the time between two checkpoints of a busy cluster; 0 means a minute.
	Interval time.Duration
	// Outside keeps the newest checkpoint outside the data directory; nil means nowhere.
	Outside *Outside
	// LastEntryBefore finds where the Raft log was cut by a rollback. It returns 0 or is nil if
	// that is unknown.
	LastEntryBefore func(time.Time) (index uint64, appended time.Time)
}

// Parts are what a Store is made of.
type Parts struct {
	Options
	Host domain.Host
	Log  *audit.Log
	// Node and Incarnation are this node's.
	Node        string
	Incarnation uint64
	// LeastTerm returns the oldest key term that is not retired.
	LeastTerm func(*state.View) (uint32, error)
}

// Store makes and keeps checkpoints. Make it with New.
type Store struct {
	Parts
	// unconfirmed is the checkpoint in the file while the state is not known to include it.
	unconfirmed atomic.Pointer[audit.ClusterCheckpoint]

	mu sync.Mutex
	// continued are the latest heads that the log is known to continue, and broken the latest that
	// it does not.
	continued []audit.Head
	broken    audit.Head
	// brokenAt is when the node noticed that.
	brokenAt time.Time
	// logged is the revision of the checkpoint that was last copied into the log, and quiet the
	// size of the log after that if nothing else was logged since its head.
	logged, quiet uint64
}

// New returns the store of a node.
func New(p Parts) *Store {
	p.Interval = cmp.Or(p.Interval, time.Minute)
	s := &Store{Parts: p}
	if p.Outside != nil {
		s.unconfirmed.Store(p.Outside.found)
	}
	return s
}

// Domain is what the store does for core.
func (s *Store) Domain() domain.Domain {
	public := []engine.Route{
		engine.Handle(engine.Read, "audit-key", "read the public keys that verify audit checkpoints", readKeys),
		engine.Handle(engine.Read, "audit-checkpoint", "read the newest audit checkpoint", readNewest),
	}
	for i := range public {
		public[i].RootNamespace = true
	}
	return domain.Domain{
		Metrics:       s,
		Run:           s.Run,
		Sys:           engine.Administering(impact.Neutral, append(public, domain.ForOperators(engine.Handle(engine.Write, "audit-checkpoint", "sign an audit checkpoint now", s.signNow))...)...),
		Records:       recordKinds,
		JobsWhileHeld: []cluster.Job{{Name: "audit-checkpoints", Run: s.lead}},
		Answer:        s.answer,
	}
}

func (s *Store) answer(ctx context.Context, message proto.Message) proto.Message {
	switch in := message.(type) {
	case *peerv1.AuditHeadQuery:
		return s.head(ctx, in)
	case *peerv1.RollbackReport:
		s.hold(ctx, in)
		return new(conclavev1.Nothing) // the member sees the outcome in the state
	}
	return nil
}

// newest returns the newest checkpoint of a state and the revision of its record, or nil.
func newest(s *fsm.State) (*audit.ClusterCheckpoint, uint64) {
	r, ok := s.Get(fsm.Open(openNewest))
	if !ok {
		return nil, 0
	}
	c, _ := audit.ParseClusterCheckpoint(r.Value) // the leader has written it
	return c, r.Revision
}

// Heads returns the logs that the newest checkpoint covers.
func Heads(s *fsm.State) []audit.Head {
	if c, _ := newest(s); c != nil {
		return c.Heads
	}
	return nil
}

func readNewest(_ context.Context, call *engine.Call, _ *conclavev1.Nothing) (*conclavev1.AuditCheckpoint, error) {
	now := state.Whole(call.Tx).View.State()
	c, _ := newest(now)
	if c == nil {
		return nil, fault.New(fault.NotFound, "the cluster has not signed a checkpoint yet; 'conclave audit checkpoint' makes one")
	}
	return describe(c, now), nil
}

// describe lists all members, also those that have never given a head.
func describe(c *audit.ClusterCheckpoint, now *fsm.State) *conclavev1.AuditCheckpoint {
	out := &conclavev1.AuditCheckpoint{Sequence: c.Sequence, Time: timestamppb.New(c.Time), Text: c.Text()}
	for _, server := range slices.Sorted(maps.Keys(member.All(now))) {
		log := &conclavev1.AuditHead{Node: member.NodeID(server)}
		if h := c.Head(log.Node); h != nil {
			log.Records, log.Current = h.Size, h.Sequence == c.Sequence
		}
		out.Logs = append(out.Logs, log)
	}
	return out
}

// revisionIn returns the revision of a state's newest checkpoint, 0 without one.
func revisionIn(s *fsm.State) uint64 {
	r, _ := s.Get(fsm.Open(openNewest))
	return r.Revision
}
