package member

import (
	"context"
	"sync"
)

// Waiting are the calls that wait for a leader. They end when it leads no more: it may hang, and
// the caller can ask its successor. The zero value is ready.
type Waiting struct {
	mu     sync.Mutex
	leader string
	ctx    context.Context
	end    context.CancelFunc
}

// For returns a context that also ends when the leader changes.
func (w *Waiting) For(ctx context.Context, leader string) (context.Context, func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.leader != leader || w.ctx == nil {
		w.replace(leader)
	}
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(w.ctx, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

func (w *Waiting) replace(leader string) {
	if w.end != nil {
		w.end()
	}
	w.leader = leader
	w.ctx, w.end = context.WithCancel(context.Background())
}

// Check notices that another node leads.
func (w *Waiting) Check(leader string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ctx != nil && leader != "" && leader != w.leader {
		w.replace(leader)
	}
}
