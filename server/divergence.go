package server

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/iam/hold"
	"github.com/conclave-secrets/conclave/core/operate/member"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// restoredLogs is what no replay of the nodes' directories can show after a divergence.
const restoredLogs = "a node that was restored has also lost its audit records since its backup; " +
	"lost writes that it executed as the leader before the restore are only in a sink, or in a copy of its log from before the restore"

// servedOldData is the harm of a divergence that no replay undoes.
const servedOldData = "until the histories met, restored nodes could serve old values and accept credentials that were revoked after their backup; " +
	"check their audit logs for such requests"

// divergenceHolder implements cluster.Holder with the hold of a detected rollback.
type divergenceHolder struct{ node *node }

// Noticed implements cluster.Holder.
func (h divergenceHolder) Noticed(d cluster.Divergence) {
	_ = h.node.core.NoteDivergence(d) // a log that fails stops the node
}

// IsHeld implements cluster.Holder.
func (divergenceHolder) IsHeld(s *fsm.State) bool { return hold.IsForDivergence(s) }

// Hold implements cluster.Holder.
func (divergenceHolder) Hold(s *fsm.State, d cluster.Divergence) (fsm.Txn, error) {
	lost := &conclavev1.LostWrites{Cause: withdrawal.Rollback, Cluster: state.Cluster(s), Nodes: member.NodeIDs(s)}
	lost.Revision, lost.Since = beginningOfDiscarded(d)
	lost.Unknown = []string{restoredLogs, servedOldData}
	why := d.String()
	if d.Oriented {
		kept, discarded := d.Sides[0], d.Sides[1]
		if kept.BeganAfter(discarded) {
			lost.Until = timestamppb.New(kept.Began)
		}
		why += fmt.Sprintf(". A confirmation discards the writes that only the history of %s has. To keep those instead, follow the alarm in "+
			"'conclave operator status' on %[1]s. This cluster continues without them",
			member.NodeID(discarded.Member))
	}
	return hold.BeginTimeline(s, hold.Loss{LostWrites: lost, Hold: why}, time.Now())
}

// beginningOfDiscarded returns LostWrites.Revision and Since for the side of a divergence that this
// node does not have. Both sides use the same revisions, so only the time tells their writes apart
// once the discarded side has begun a term of its own.
func beginningOfDiscarded(d cluster.Divergence) (revision uint64, since *timestamppb.Timestamp) {
	discarded := d.Sides[1]
	switch {
	case d.Oriented && !discarded.Began.IsZero():
		return 0, timestamppb.New(discarded.Began)
	case d.ForkTime.IsZero():
		return d.Fork, nil
	}
	return d.Fork, timestamppb.New(d.ForkTime)
}

// includeDiscarded extends the loss of a recovery, which begins at the end of this node's log, by
// what the other side of a divergence accepted before that.
func includeDiscarded(loss *hold.Loss, d cluster.Divergence) {
	// Clients reject an earlier epoch, and the other side raises its own for its hold.
	loss.Epoch = max(d.Sides[0].Epoch, d.Sides[1].Epoch) + 2
	loss.Unknown = append(loss.Unknown, restoredLogs, servedOldData)
	revision, since := beginningOfDiscarded(d)
	if loss.Since == nil || since.AsTime().Before(loss.Since.AsTime()) {
		loss.Revision, loss.Since = revision, since
	}
}
