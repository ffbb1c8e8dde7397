package hold

import (
	"encoding/binary"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	conclavev1 "github.com/conclave-secrets/conclave/api/conclave/v1"
	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/cluster"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/span"
	"github.com/conclave-secrets/conclave/internal/withdrawal"
)

// openLoss has the conclavev1.LostWrites of the latest loss. Each cluster has its own.
const openLoss = "lost-writes"

// Loss is an event after which the cluster lacks writes that were acknowledged.
type Loss struct {
	*conclavev1.LostWrites
	// Hold is the reason to serve only operators, or empty. It is stored unencrypted.
	Hold string
	// Epoch is the least epoch of the new timeline.
	Epoch uint64
}

// BeginTimeline returns the changes by which a restore, a detected rollback, a quorum recovery or a
// forced promotion takes effect. It needs no keys. See engine.Call.Timeline and
// docs/internals/design/recovery.md#lost-writes.
func BeginTimeline(s *fsm.State, l Loss, now time.Time) (fsm.Txn, error) {
	_, held := s.Get(fsm.Open(state.OpenHeld))
	record := proto.CloneOf(l.LostWrites)
	if record.Until == nil {
		record.Until = timestamppb.New(now)
	}
	if earlier := LastLoss(s); earlier != nil && held {
		record.Unknown = append(earlier.Unknown, "an earlier "+earlier.Cause+" lost the writes "+Period(earlier)+" and was not confirmed; --since includes them in a replay")
		for _, note := range l.Unknown {
			if !slices.Contains(record.Unknown, note) {
				record.Unknown = append(record.Unknown, note)
			}
		}
	}
	encoded, err := proto.Marshal(record)
	if err != nil {
		return fsm.Txn{}, err
	}
	last, _ := s.Get(fsm.Open(openLoss))
	txn := fsm.Txn{Guards: []fsm.Guard{{Name: fsm.Open(openLoss), Revision: last.Revision}}, Changes: []fsm.Change{
		{Name: fsm.Open(openLoss), Value: encoded},
		{Name: fsm.Open(state.OpenEpoch), Value: binary.BigEndian.AppendUint64(nil, max(l.Epoch, s.Epoch()+1))},
	}}
	if l.Hold != "" {
		encoded, err = proto.Marshal(&peerv1.HoldRecord{Why: l.Hold, Since: now.Unix()})
		txn.Changes = append(txn.Changes, fsm.Change{Name: fsm.Open(state.OpenHeld), Value: encoded})
	}
	return txn, err
}

// BeginTimelineIn is BeginTimeline as part of a transaction.
func BeginTimelineIn(tx *state.Tx, l Loss, now time.Time) error {
	txn, err := BeginTimeline(tx.View.State(), l, now)
	tx.Open(openLoss)
	for _, c := range txn.Changes {
		tx.PutStored(c)
	}
	return err
}

// IsForDivergence reports whether a state is on hold because nodes had different histories. The
// record of a divergence is written together with its hold.
func IsForDivergence(s *fsm.State) bool {
	record, held := s.Get(fsm.Open(state.OpenHeld))
	return held && cluster.DivergenceRevision(s) >= record.Revision
}

// LastLoss returns nil if the cluster has recorded no loss.
func LastLoss(s *fsm.State) *conclavev1.LostWrites {
	l := new(conclavev1.LostWrites)
	if r, ok := s.Get(fsm.Open(openLoss)); !ok || proto.Unmarshal(r.Value, l) != nil {
		return nil
	}
	return l
}

// Period says when the lost writes were made. Another cluster can have served beyond Until.
func Period(l *conclavev1.LostWrites) string {
	since := "an unknown time"
	if l.Since != nil {
		since = span.Date(l.Since.AsTime())
	}
	if !withdrawal.InOwnCluster(l) {
		return "that the cluster " + l.Cluster + " accepted after " + since
	}
	return "between " + since + " and " + span.Date(l.Until.AsTime())
}
