package cluster

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/conclave-secrets/conclave/fsm"
)

// Undecided is the cause of an error from Propose if the node lost its leadership while the
// transaction was in its log. The next leader may commit or discard the entry.
type Undecided struct {
	entry    *tracked
	position int // of the transaction in the entry
}

func (*Undecided) Error() string { return raft.ErrLeadershipLost.Error() }

// Await learns from this node's own log whether the transaction was committed. It is valid only for
// a transaction with the guard State.SameTerm. It fails if ctx ends first, or if a snapshot has
// replaced the entries that would tell.
func (u *Undecided) Await(ctx context.Context) (revision uint64, committed bool, err error) {
	select {
	case <-u.entry.decided:
	case <-ctx.Done():
		return 0, false, ctx.Err()
	}
	if verdicts := u.entry.applied[u.entry.index]; verdicts != nil {
		return verdicts[u.position].Revision, verdicts[u.position].Committed(), nil
	}
	if u.entry.hidden {
		return 0, false, errHidden
	}
	return 0, false, nil
}

var errHidden = errors.New("a snapshot replaced the log entry")

// outcomes follows the entries that this node has proposed, until it knows their outcome.
type outcomes struct {
	mu      sync.Mutex
	entries []*tracked
}

// tracked is a proposed entry. Its fields do not change after decided is closed.
type tracked struct {
	data []byte
	// term is the revision of the term record. After it changes, the entry can no longer commit.
	term uint64
	// applied has the verdicts of entries with the same bytes, by index. Two requests can produce
	// the same bytes, and Raft reveals the index only when it gives up.
	applied map[uint64][]fsm.Verdict
	index   uint64
	// closed says that applied is final, and hidden that it is incomplete.
	closed, hidden bool
	decided        chan struct{} // nil until the leadership is lost
}

// track must be called before Raft gets the entry, with a state that is at least as new as those
// on which its transactions were computed.
func (o *outcomes) track(data []byte, s *fsm.State) *tracked {
	t := &tracked{data: data, term: s.SameTerm().Revision}
	o.mu.Lock()
	defer o.mu.Unlock()
	o.entries = append(o.entries, t)
	return t
}

// forget is for an entry whose outcome Raft has reported.
func (o *outcomes) forget(t *tracked) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.entries = slices.DeleteFunc(o.entries, func(other *tracked) bool { return other == t })
}

// lost is for an entry that Raft had appended at an index when the leadership ended.
func (o *outcomes) lost(t *tracked, index uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	t.index, t.decided = index, make(chan struct{})
	o.decide()
}

// applied follows a batch, with its results and the state after it.
func (o *outcomes) applied(logs []*raft.Log, results []any, s *fsm.State) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, t := range o.entries {
		if t.closed {
			continue
		}
		for i, log := range logs {
			if verdicts, ok := results[i].([]fsm.Verdict); ok && bytes.Equal(log.Data, t.data) {
				if t.applied == nil {
					t.applied = map[uint64][]fsm.Verdict{}
				}
				t.applied[log.Index] = verdicts
			}
		}
		t.closed = s.SameTerm().Revision > t.term
	}
	o.decide()
}

// restored is called before a snapshot replaces the state.
func (o *outcomes) restored() {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, t := range o.entries {
		if !t.closed {
			t.closed, t.hidden = true, true
		}
	}
	o.decide()
}

func (o *outcomes) decide() {
	o.entries = slices.DeleteFunc(o.entries, func(t *tracked) bool {
		known := t.decided != nil && (t.closed || t.applied[t.index] != nil)
		if known {
			close(t.decided)
		}
		return known
	})
}
