package wire

import (
	"context"
	"io"
	"time"

	"github.com/hashicorp/raft"
)

const (
	// piece is how many bytes wait for their turn at once, so that all who catch up get turns.
	piece = 16 << 10
	// An entry that is sent so long after it was written is for a member that catches up. One that
	// is not committed by then waits for such a member.
	late = time.Second
)

// pace waits until so many bytes may go to a distant member that catches up. Nothing waits while
// the cluster cannot commit: it may need that member for a majority.
func (t *Transport) pace(ctx context.Context, term uint64, size int) error {
	for ; t.limit != nil && size > 0 && !t.stalled(term); size -= piece {
		if err := t.limit.WaitN(ctx, min(size, piece)); err != nil {
			return err
		}
	}
	return nil
}

// stalled reports whether an entry has waited long for its commit.
func (t *Transport) stalled(term uint64) bool {
	if t.options.Log == nil {
		return false
	}
	commit, _ := t.options.Log.Replicates(term, raft.ServerID(t.options.ID))
	var oldest raft.Log
	return t.options.Log.GetLog(commit+1, &oldest) == nil && time.Since(oldest.AppendedAt) >= late
}

// pace holds a request back for its old entries. As much as is being written goes without waiting:
// otherwise a member would never catch up with a leader that writes faster than the limit.
func (f *feed) pace(req *raft.AppendEntriesRequest) error {
	written := f.t.written.Load()
	f.credit, f.credited = f.credit+written-f.credited, written
	var all, old int64
	for _, entry := range req.Entries {
		if all += int64(len(entry.Data)); time.Since(entry.AppendedAt) >= late {
			old = all
		}
	}
	wait := old - f.credit
	f.credit = max(0, f.credit-all)
	return f.t.pace(f.ctx, f.term, int(wait))
}

// paced is a snapshot on its way to a distant member.
type paced struct {
	io.Reader
	t    *Transport
	term uint64
}

func (p paced) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	if stopped := p.t.pace(p.t.ctx, p.term, n); stopped != nil {
		return 0, stopped
	}
	return n, err
}
