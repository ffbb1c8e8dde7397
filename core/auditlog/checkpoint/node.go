package checkpoint

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"time"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Run copies each checkpoint into the log and the checkpoint file of this node, until ctx ends.
func (s *Store) Run(ctx context.Context) {
	for caughtUp, failing := false, false; sleep.About(ctx, 250*time.Millisecond); {
		if s.unconfirmed.Load() != nil {
			s.checkRollback(ctx)
			continue
		}
		// Until it has caught up, the node has an old checkpoint, which takes long to compare.
		if !caughtUp && revisionIn(s.Host.State()) != 0 {
			_, _, err := s.Host.Node().View(ctx)
			caughtUp = err == nil
		}
		if !caughtUp {
			continue
		}
		err := s.record(ctx)
		if err != nil && !failing && ctx.Err() == nil {
			s.Host.Logger().Error("cannot record an audit checkpoint", "cause", fault.Detail(err))
		}
		failing = err != nil
		s.keepOutside()
	}
}

// own returns this node's head in a checkpoint, nil if there is none of this incarnation.
func (s *Store) own(c *audit.ClusterCheckpoint) *audit.Head {
	if h := c.Head(s.Node); h != nil && h.Incarnation == s.Incarnation {
		return h
	}
	return nil
}

// record appends the newest checkpoint to the log, unless it is there. A log holds only checkpoints
// that it matches, which tells the verifier whose log it is.
func (s *Store) record(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := s.Host.State()
	if revisionIn(now) == s.logged {
		return nil
	}
	c, revision := newest(now)
	if c == nil || s.own(c) == nil {
		s.logged = revision
		return nil
	}
	h := s.own(c)
	matches, err := s.continues(h)
	if err != nil {
		return err
	}
	if s.logged = revision; !matches {
		return nil
	}
	end, err := s.Log.Append(c.Record(state.NewID()))
	if err != nil {
		return err
	}
	if uint64(end) == h.Size+1 {
		s.quiet = uint64(end)
	}
	return s.Log.Synced(ctx, end)
}

// continues reports whether the log extends a head. Otherwise the cluster would sign whatever
// somebody has put in its place while the node was down. It is called with mu held.
func (s *Store) continues(h *audit.Head) (bool, error) {
	same := func(known audit.Head) bool { return known.Size == h.Size && known.Root == h.Root }
	switch {
	case slices.ContainsFunc(s.continued, same):
		return true, nil
	case same(s.broken):
		return false, nil
	}
	ok, err := s.Log.Continues(h)
	switch {
	case err != nil:
		return false, err
	case ok:
		s.remember(*h)
		return true, nil
	}
	s.broken, s.brokenAt = *h, time.Now()
	text := fmt.Sprintf("the audit log of %s does not match checkpoint %d: records before number %d were lost or rewritten, "+
		"for example by restoring an old disk; run 'conclave audit verify --key' on the logs of all nodes, with the output of 'conclave audit key'", s.Node, h.Sequence, h.Size)
	s.Host.Logger().Error(text)
	s.Host.Node().Alarm("audit-log", text)
	return false, s.Host.Note("audit/mismatch",
		audit.Field{Name: "sequence", Value: strconv.FormatUint(h.Sequence, 10)}, audit.Field{Name: "records", Value: strconv.FormatUint(h.Size, 10)})
}

func (s *Store) remember(h audit.Head) {
	const most = 4 // any other head is looked up in the files
	if len(s.continued) == 0 || s.continued[len(s.continued)-1].Size != h.Size {
		s.continued = append(s.continued[max(len(s.continued)-most+1, 0):], h)
	}
}

// head answers the leader. A node that suspects a rollback gives no head, because its old one in
// the state is how it notices that.
func (s *Store) head(ctx context.Context, q *peerv1.AuditHeadQuery) *peerv1.AuditHeadAnswer {
	out := new(peerv1.AuditHeadAnswer)
	if s.Admit(s.Host.State()) != nil {
		return out
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	previous := new(audit.Head)
	if c, err := audit.ParseClusterCheckpoint([]byte(q.Previous)); err == nil && s.own(c) != nil {
		previous = s.own(c)
		matches, err := s.continues(previous)
		if err != nil {
			return out // record logs the cause
		}
		if out.Broken = previous.Broken; !matches {
			out.Broken, out.Changed = previous.Size, true
		}
	}
	h, err := s.Log.SyncedHead(ctx)
	if err != nil {
		return out
	}
	s.remember(h)
	out.Size, out.Root, out.Last = h.Size, h.Root[:], h.Last
	out.Changed = out.Changed || h.Size != previous.Size && h.Size != s.quiet
	return out
}

// UnrecordedLoss returns when this node noticed that its log lacks records, unless a checkpoint has
// recorded that. Otherwise it returns the zero time.
func (s *Store) UnrecordedLoss() time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c, _ := newest(s.Host.State()); c != nil && s.own(c) != nil {
		if matches, _ := s.continues(s.own(c)); !matches {
			return s.brokenAt
		}
	}
	return time.Time{}
}
