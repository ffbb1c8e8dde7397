package cluster

import (
	"errors"
	"io"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/internal/inject"
)

// This file has the two rules that hashicorp/raft lacks for the installation of a snapshot: see
// discardOtherLog and ownSnapshot.

// Restore implements raft.FSM. The state never goes back: ApplyBatch would skip entries by the
// index of the former state, which stays published for a moment.
func (a *applier) Restore(snapshot io.ReadCloser) error {
	offered := a.Prepared()
	if offered != nil && offered.Index() < a.State().Index() && !inject.Off("older-snapshot") {
		a.ahead = true // it has advanced since the gate saw the snapshot
		return nil
	}
	a.overtakeOwnSnapshot()
	a.outcomes.restored()
	if err := a.FSM.Restore(snapshot); err != nil {
		return err
	}
	a.ahead = false
	return a.discardOtherLog(snapshot.(raft.ReadCloserWrapper).WrappedReadCloser().(openSnapshot).end)
}

// discardOtherLog deletes the entries up to the end of a snapshot, unless the log has the
// snapshot's last entry. They may never have been committed. Raft would keep them, send them to a
// lagging member, or reject each entry that follows the snapshot (hashicorp/raft#697).
//
// Later entries stay, because Raft caches the end of its log. It replaces them at the leader's next
// request: see matchSnapshot. Raft does not append while it restores a snapshot, and it restores
// one at each start, which completes an interrupted deletion.
func (a *applier) discardOtherLog(end EntryID) error {
	var entry raft.Log
	err := a.store.GetLog(end.Index, &entry)
	switch {
	case inject.Off("divergent-tail"), err == nil && entry.Term == end.Term:
		return nil
	case err == nil:
		inject.Reached("snapshot over a divergent tail")
	case !errors.Is(err, raft.ErrLogNotFound):
		return err
	}
	return a.store.DeleteRange(0, end.Index)
}

// Snapshot implements raft.FSM. Raft would give a state that is ahead of it too low an index.
func (a *applier) Snapshot() (raft.FSMSnapshot, error) {
	if a.ahead {
		return nil, raft.ErrNothingNewToSnapshot
	}
	inject.Reached("taking a snapshot")
	snapshot, err := a.FSM.Snapshot()
	if err != nil {
		return nil, err
	}
	return &ownSnapshot{FSMSnapshot: snapshot, applier: a, restores: a.restores}, nil
}

// ownSnapshot is completed before a later installation, or not at all. Raft takes the snapshot that
// was completed last for its newest, and would forget the installed one.
type ownSnapshot struct {
	raft.FSMSnapshot
	applier *applier
	// restores is that of the applier when the snapshot began.
	restores     uint64
	isPersisting bool
}

var errOvertaken = errors.New("a newer snapshot was installed meanwhile")

// Persist implements raft.FSMSnapshot. The lock cannot be taken earlier, because Raft first waits
// for its main goroutine, which waits for Restore.
func (s *ownSnapshot) Persist(sink raft.SnapshotSink) error {
	s.applier.persisting <- struct{}{}
	s.isPersisting = true
	if s.restores != s.applier.restores {
		return errOvertaken
	}
	return s.FSMSnapshot.Persist(sink)
}

// Release implements raft.FSMSnapshot. Raft has recorded the snapshot by now.
func (s *ownSnapshot) Release() {
	s.FSMSnapshot.Release()
	if s.isPersisting {
		<-s.applier.persisting
	}
}

// overtakeOwnSnapshot waits for a snapshot that is being written, and cancels one that is not yet.
func (a *applier) overtakeOwnSnapshot() {
	if inject.Off("forgotten-snapshot") {
		return
	}
	a.persisting <- struct{}{}
	a.restores++
	<-a.persisting
}
