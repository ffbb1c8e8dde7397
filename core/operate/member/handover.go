package member

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/domain"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// HandoverPause is how long a member waits before it may have the root key again.
const HandoverPause = 2 * time.Second

// NoteHandover notes in the state that a member is about to have the root key, or refuses it.
func (s *Store) NoteHandover(ctx context.Context, id string, incarnation uint64, r *peerv1.HandoverRequest) error {
	_, now, err := s.host.Node().View(ctx)
	if err != nil {
		return err
	}
	_, err = domain.Try(ctx, s.host, func(tx *state.Tx) error { return s.noteHandover(tx, now, id, incarnation, r) })
	return err
}

func (s *Store) noteHandover(tx *state.Tx, now time.Time, id string, incarnation uint64, r *peerv1.HandoverRequest) error {
	v := tx.View
	if v.Revision().Epoch != r.Epoch && r.Epoch != 0 {
		return domain.ErrMoved
	}
	if err := s.CheckFormat(v, id, r.Format); err != nil {
		return err
	}
	tx.Open(state.OpenSealed)
	member := new(peerv1.MemberRecord)
	if b, ok := tx.Open(state.OpenMembers + id); !ok || proto.Unmarshal(b, member) != nil || member.Incarnation != incarnation {
		return fault.New(fault.Denied, "the node %s is not a member of this cluster", id)
	}
	path := "core/handovers/" + id
	last, err := state.Read(tx, path, new(peerv1.HandoverRecord))
	if err != nil {
		return err
	}
	if last.Incarnation == incarnation && now.Sub(time.UnixMilli(last.UnixMilli)).Abs() < HandoverPause {
		return fault.New(fault.Exhausted, "the member %s just received the keys; it can request them again in %v", id, HandoverPause)
	}
	return state.Write(tx, path, &peerv1.HandoverRecord{Incarnation: incarnation, UnixMilli: now.UnixMilli()}, 0)
}
