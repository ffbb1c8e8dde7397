package backup

import (
	"context"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/engine"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// neededPath exists while no snapshot holds a credential that only the cluster knows.
const neededPath = "core/backup-needed"

const (
	neededAlarm = "backup-needed"
	neededText  = "no snapshot holds the new password of a connection, so a restore would lock the cluster out of that system; " +
		"run 'conclave operator snapshot save'"
)

// Waive lets an intent proceed without its snapshot if there is no schedule, because Vault's
// clients cannot ask for that. The caller gets a warning, and operators get an alarm until the next
// snapshot.
func (s *Store) Waive(tx *state.Tx, call *engine.Call) {
	if call.Intent == nil || !call.Intent.Backup || !fault.Is(s.Ready(tx), fault.Precondition) {
		return
	}
	call.Intent.Backup = false
	call.Warn("No snapshots are scheduled, and %s", neededText)
	tx.In(tx.Root()).Put(neededPath, new(engine.Record))
}

// Needed returns what to report after a snapshot that begins now is saved, or nil if no snapshot is
// needed.
func (s *Store) Needed() (report *peerv1.SnapshotSaved) {
	_ = domain.Read(s.host, func(root *state.View) error { // a sealed node saves no snapshot
		if root.Index(neededPath) != nil {
			report = &peerv1.SnapshotSaved{Needed: root.RevisionOf(neededPath)}
		}
		return nil
	})
	return report
}

// Saved ends the alarm, unless another credential was rotated during the snapshot. Only the leader
// can commit that. If it fails, the alarm stays until the next snapshot.
func (s *Store) Saved(ctx context.Context, report *peerv1.SnapshotSaved) {
	if report == nil {
		return
	}
	_, err := domain.Change(ctx, s.host, func(tx *state.Tx) error {
		if tx.Guard(neededPath); tx.View.RevisionOf(neededPath) == report.Needed {
			tx.Delete(neededPath)
		}
		return nil
	})
	if err != nil {
		s.host.Logger().Warn("failed to record a saved snapshot", "cause", fault.Detail(err))
	}
}

func (s *Store) answer(ctx context.Context, message proto.Message) proto.Message {
	report, ok := message.(*peerv1.SnapshotSaved)
	if !ok {
		return nil
	}
	s.Saved(ctx, report)
	return report
}

// watchNeeded raises an alarm while a snapshot is needed.
func (s *Store) watchNeeded(ctx context.Context, _ uint64) error {
	defer s.host.Node().Alarm(neededAlarm, "")
	for pause(ctx) {
		text := ""
		if s.Needed() != nil {
			text = neededText
		}
		s.host.Node().Alarm(neededAlarm, text)
	}
	return nil
}
