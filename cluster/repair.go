package cluster

import (
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/cluster/wire"
	"github.com/conclave-secrets/conclave/internal/inject"
)

// matchSnapshot removes the part of a request that the node has only in its snapshot, and so is
// committed. A leader repeats entries after a lost response, and refers to an earlier entry while
// it syncs those that it has sent ahead. Raft would look for that part in the log, or compare it
// with an entry that discardOtherLog has deleted, and reject the request. The leader would then
// send its snapshot again and again.
func (g *gate) matchSnapshot(req *raft.AppendEntriesRequest) {
	end := req.PrevLogEntry + uint64(len(req.Entries))
	if isHeartbeat := end == 0; isHeartbeat || req.PrevLogEntry > g.inst.LastIndex() {
		return
	}
	if g.node.store.GetLog(req.PrevLogEntry, new(raft.Log)) == nil || inject.Off("entries-after-snapshot") {
		return
	}
	snapshot := g.inst.loadedSnapshot()
	previous, rest := EntryID{Index: req.PrevLogEntry, Term: req.PrevLogTerm}, req.Entries
	for len(rest) > 0 && previous.Index < snapshot.Index {
		previous, rest = EntryID{Index: rest[0].Index, Term: rest[0].Term}, rest[1:]
	}
	if previous.Index >= snapshot.Index && previous != snapshot {
		return
	}
	req.PrevLogEntry, req.PrevLogTerm = 0, 0 // Raft then skips its own comparison
	req.LeaderCommitIndex = min(req.LeaderCommitIndex, end)
	req.Entries = rest
}

// sender is the transport, and remembers who needed a snapshot.
type sender struct {
	*wire.Transport
	distance func() time.Duration
	stalled  func() bool
	defers   func(own Position) bool // see defersToNewerLog
	mu       sync.Mutex
	sent     map[raft.ServerID][]time.Time

	repeats repeats
}

const (
	// A member that gets so many snapshots in a while cannot follow: when it has taken one, the log
	// it needs next is gone.
	tooMany = 3
	aWhile  = 10 * time.Minute
	// Then the leader keeps so many times more of its log.
	more = 16
)

// InstallSnapshot implements raft.Transport.
func (s *sender) InstallSnapshot(
	id raft.ServerID, target raft.ServerAddress, req *raft.InstallSnapshotRequest, resp *raft.InstallSnapshotResponse, data io.Reader,
) error {
	s.mu.Lock()
	s.sent[id] = append(s.sent[id][max(0, len(s.sent[id])-tooMany+1):], time.Now())
	s.mu.Unlock()
	err := s.Transport.InstallSnapshot(id, target, req, resp, data)
	if err != nil {
		if file, ok := data.(io.Closer); ok { // the snapshot may be deleted during the wait
			_ = file.Close()
		}
		s.AwaitMember(req.Term, id)
	}
	return err
}

// needy returns a member that cannot follow, or nothing.
func (s *sender) needy() raft.ServerID {
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, times := range s.sent {
		if len(times) == tooMany && time.Since(times[0]) < aWhile {
			return id
		}
	}
	return ""
}

// keepLog tells of a member that cannot follow. More of the log is kept meanwhile, see boundTail.
func (t *leadership) keepLog() {
	if id := t.instance.wire.needy(); id != "" {
		t.alarms.raise("snapshots", "%s was sent %d snapshots within %v; the leader retains more of its log until the node catches up", nameOf(id), tooMany, aWhile)
	} else {
		t.alarms.clear("snapshots")
	}
}
