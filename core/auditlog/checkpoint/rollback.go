package checkpoint

import (
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/audit"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/private"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// openRollbacks has, by node, the hash of the lost checkpoint for which the cluster was last held.
const openRollbacks = "audit/rollbacks/"

var errUnconfirmed = fault.New(fault.Unavailable, "the state of this node is older than its checkpoint file; "+
	"if the node is not just catching up, the cluster was rolled back and will serve only operators; try again in a moment")

// Admit returns nil once the node has seen a state that includes the checkpoint in its file, or
// that was put on hold because it does not. Until then, the node must not serve (G9).
func (s *Store) Admit(now *fsm.State) error {
	saved := s.unconfirmed.Load()
	if saved == nil {
		return nil
	}
	if held, _ := now.Get(fsm.Open(openRollbacks + s.Node)); !bytes.Equal(held.Value, digest(saved.Text())) && !s.includes(now, saved) {
		return errUnconfirmed
	}
	s.unconfirmed.Store(nil)
	s.Host.Node().Alarm("rollback", "")
	return nil
}

func digest(text string) []byte {
	sum := sha256.Sum256([]byte(text))
	return sum[:]
}

// includes reports whether a checkpoint is in the history of a state. A higher sequence number is
// not enough, because the other nodes may have gone on after a rollback. They cannot have advanced
// this node's head.
func (s *Store) includes(now *fsm.State, saved *audit.ClusterCheckpoint) bool {
	c, _ := newest(now)
	switch {
	case c == nil || c.Sequence < saved.Sequence:
		return false
	case c.Sequence == saved.Sequence:
		return c.Text() == saved.Text()
	}
	then, present := s.own(saved), s.own(c)
	return then == nil || present != nil && present.Sequence >= then.Sequence
}

func rollbackOf(node string, saved *audit.ClusterCheckpoint) string {
	return fmt.Sprintf("the cluster was rolled back to before checkpoint %d of %s (revision %d), which %s has in its checkpoint file",
		saved.Sequence, span.Date(saved.Time), saved.Revision, node)
}

// checkRollback compares the checkpoint file with what a quorum has committed, and has the cluster
// held if that is older. This node's own state is older at each start.
func (s *Store) checkRollback(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerTime)
	defer cancel()
	if s.Admit(s.Host.State()) == nil {
		return
	}
	now, _, err := s.Host.Node().View(ctx)
	if err != nil || s.Admit(now) == nil {
		return
	}
	saved := s.Outside.found
	if !s.Outside.noticed {
		s.Outside.noticed = true
		s.notice(saved)
	}
	s.Host.Report(ctx, &peerv1.RollbackReport{Node: s.Node, Checkpoint: saved.Text()})
}

// notice tells of a rollback, and keeps the checkpoint as evidence of what is lost.
func (s *Store) notice(saved *audit.ClusterCheckpoint) {
	text, kept := rollbackOf(s.Node, saved), s.Outside.path+".lost-"+saved.Time.UTC().Format("20060102-150405")
	s.Host.Node().Alarm("rollback", text)
	s.Host.Logger().Error(text+"; it serves only operators until one runs 'conclave operator confirm'", "kept_in", kept)
	if err := private.Replace(kept, []byte(saved.Text())); err != nil {
		s.Host.Logger().Warn("cannot keep a copy of the checkpoint file", "cause", err)
	}
	_ = s.Host.Note("audit/rollback", audit.Field{Name: "sequence", Value: strconv.FormatUint(saved.Sequence, 10)}, // a log that fails ends the node
		audit.Field{Name: "signed", Value: saved.Time.UTC().Format(time.RFC3339)}, audit.Field{Name: "revision", Value: strconv.FormatUint(saved.Revision, 10)})
}

// hold is the leader's part. The node repeats its report until it sees the result.
func (s *Store) hold(ctx context.Context, report *peerv1.RollbackReport) {
	saved, err := audit.ParseClusterCheckpoint([]byte(report.Checkpoint))
	if err != nil {
		return
	}
	now, why, sum := s.Host.State(), rollbackOf(report.Node, saved), digest(report.Checkpoint)
	if done, _ := now.Get(fsm.Open(openRollbacks + report.Node)); bytes.Equal(done.Value, sum) {
		return
	}
	if err = s.beginTimeline(ctx, now, saved, why); err == nil {
		_, err = domain.Change(ctx, s.Host, func(tx *state.Tx) error {
			if done, _ := tx.Open(openRollbacks + report.Node); bytes.Equal(done, sum) {
				return nil
			}
			tx.PutOpen(openRollbacks+report.Node, sum)
			return hold.PutOpen(tx, why, time.Now())
		})
	}
	if err := domain.IgnoreTransient(err); err != nil {
		s.Host.Logger().Warn("cannot restrict the cluster to operators yet", "cause", fault.Detail(err))
	}
}

// beginTimeline also works on a sealed leader, so that no job acts on the old state at the unseal.
// It does nothing if a recorded loss explains the checkpoint: each node reports the same rollback.
func (s *Store) beginTimeline(ctx context.Context, now *fsm.State, saved *audit.ClusterCheckpoint, why string) error {
	last, _ := newest(now)
	if l := hold.LastLoss(now); l != nil && withdrawal.InOwnCluster(l) && (l.Checkpoint.AsTime().Equal(saved.Time) || saved.Time.Before(l.Until.AsTime()) && l.Until.AsTime().Before(time.Now())) {
		return nil
	}
	lost := &conclavev1.LostWrites{Cause: withdrawal.Rollback, Cluster: state.Cluster(now), Nodes: member.NodeIDs(now), Checkpoint: timestamppb.New(saved.Time)}
	if last != nil && last.Time.Before(saved.Time) {
		lost.Revision, lost.Since = last.Revision, timestamppb.New(last.Time)
	}
	if s.LastEntryBefore != nil && saved.Time.Before(time.Now()) { // otherwise new entries would look like old ones
		if index, at := s.LastEntryBefore(saved.Time); index != 0 {
			lost.Revision, lost.Since = index, timestamppb.New(at)
		}
	}
	txn, err := hold.BeginTimeline(now, hold.Loss{LostWrites: lost, Hold: why}, time.Now())
	if err != nil {
		return err
	}
	txn.Changes = append(txn.Changes, now.EndComputed())
	return domain.CommitOpen(ctx, s.Host, txn)
}
