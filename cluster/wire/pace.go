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

func (t *Transport) stalled(term uint64) bool {
	offered := t.offer(term)
	if len(offered) == 0 || time.Since(offered[0].AppendedAt) < late {
		return false
	}
	commit, _ := t.options.Log.Replicates(term, raft.ServerID(t.options.ID))
	return commit < offered[0].Index
}

// pace holds a request back for its old entries.
func (f *feed) pace(req *raft.AppendEntriesRequest) error {
	size := 0
	for _, entry := range req.Entries {
		if time.Since(entry.AppendedAt) >= late {
			size += len(entry.Data)
		}
	}
	return f.t.pace(f.ctx, f.term, size)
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
