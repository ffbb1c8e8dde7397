package replication

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"

	peerv1 "github.com/conclave-secrets/conclave/api/peer/v1"
	"github.com/conclave-secrets/conclave/core/state"
	"github.com/conclave-secrets/conclave/fsm"
	"github.com/conclave-secrets/conclave/internal/fault"
)

// A stamp is a random value that a leader commits before it sends anything to a follower. A log
// that was set back reaches the same indexes again, but with other stamps. state.OpenPaired holds
// those of the last leaders, newest first; the index of the newest is the record's revision.
//
//	stamp | index, 8 bytes | stamp | index, 8 bytes | stamp ...
const (
	stampSize = 16
	maxStamps = 1000
)

// stamp commits the stamp of this leader.
func (s *Store) stamp(ctx context.Context) error {
	err := s.change(ctx, func(tx *state.Tx, _ *peerv1.PairRecord) error {
		if _, paired := tx.Open(state.OpenPaired); paired {
			all := slices.Concat(random(stampSize), stamps(tx.View.State()))
			tx.PutOpen(state.OpenPaired, all[:min(len(all), maxStamps*(stampSize+8)-8)])
		}
		return nil
	})
	s.update(func(l *linkState) { l.stamped = err == nil })
	return err
}

// stamps returns each stamp behind its index.
func stamps(s *fsm.State) []byte {
	r, _ := s.Get(pairedName)
	return append(binary.BigEndian.AppendUint64(nil, r.Revision), r.Value...)
}

// stampAt returns the stamp that was the newest at an index, nil if that is not known.
func stampAt(s *fsm.State, index uint64) []byte {
	for b := stamps(s); len(b) >= 8+stampSize; b = b[8+stampSize:] {
		if binary.BigEndian.Uint64(b) <= index {
			return b[8 : 8+stampSize]
		}
	}
	return nil
}

var errSetBack = fault.New(fault.Precondition, "the follower has newer records than the primary, whose disks may have been set back; promote the follower by force, or pair anew to discard them")

// checkHistory refuses a follower that has what the primary has lost, and lets the primary's
// operators know.
func (s *Store) checkHistory(now *fsm.State, in *peerv1.PullRequest) error {
	setBack := foreign(now, in.Cursor) || foreign(now, in.Reached)
	s.update(func(l *linkState) {
		if setBack && !l.setBack {
			s.host.Logger().Warn("the follower is refused", "cause", errSetBack.Msg)
		}
		l.setBack = setBack
	})
	if setBack {
		return errSetBack
	}
	return nil
}

// foreign reports whether a cursor is known to be of a history that the state does not continue.
// It misses one that lies among the few entries between a leader's election and its stamp.
func foreign(s *fsm.State, c *peerv1.PullCursor) bool {
	if c.GetEpoch() != s.Epoch() {
		return c.GetEpoch() > s.Epoch()
	}
	known := stampAt(s, c.GetIndex())
	return c.GetIndex() > s.Index() || known != nil && c.GetStamp() != nil && !bytes.Equal(known, c.Stamp)
}
