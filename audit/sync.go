package audit

import (
	"context"
	"runtime"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// Synced waits until all records before p are on the disk. It asks for an fsync at once; all who
// wait share it.
func (l *Log) Synced(ctx context.Context, p Position) error {
	for {
		if err := l.err.Load(); err != nil {
			return err
		}
		if l.synced.Load() >= uint64(p) {
			return nil
		}
		done, err := l.wantSync(uint64(p))
		if err != nil {
			return err
		}
		select {
		case <-done:
		case <-ctx.Done():
			return fault.From(ctx.Err())
		}
	}
}

// Sync is Synced for all records that have been appended so far.
func (l *Log) Sync() error { return l.Synced(context.Background(), l.appended()) }

var closed = func() chan struct{} { c := make(chan struct{}); close(c); return c }()

func (l *Log) wantSync(p uint64) (<-chan struct{}, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p > l.chain.tree.size {
		return nil, fault.New(fault.Internal, "position %d is not in the audit log", p)
	}
	if l.synced.Load() >= p || l.err.Load() != nil {
		return closed, nil
	}
	if l.syncing == nil {
		l.syncing = make(chan struct{})
	}
	l.wanted.Store(max(l.wanted.Load(), p))
	select {
	case l.kick <- struct{}{}:
	default:
	}
	return l.syncing, nil
}

// run syncs what somebody waits for at once and everything else soon, until Close.
func (l *Log) run() {
	defer close(l.finished)
	defer l.release()
	check := time.NewTimer(sleep.Rounded(checkEvery))
	for {
		select {
		case <-l.quit:
			l.sync()
			return
		case <-l.kick:
			if l.wanted.Load() > l.synced.Load() {
				// One commit wakes many calls. Let them append, or the first has an fsync of its
				// own.
				runtime.Gosched()
				l.sync()
			}
		case <-l.due.C:
			l.mu.Lock()
			l.unsynced = false
			l.mu.Unlock()
			l.sync()
		case <-check.C:
			check.Reset(sleep.Rounded(checkEvery))
			l.check()
		}
	}
}

// release ends the use of the files.
func (l *Log) release() {
	l.mu.Lock()
	if l.err.CompareAndSwap(nil, errClosed) {
		l.wakeEverybody()
	}
	l.mu.Unlock()
	l.disk.Lock()
	defer l.disk.Unlock()
	if l.segment != nil {
		_ = l.segment.file.Close() // It is synced, or has failed.
	}
	_ = l.lock.Unlock() // It ends with the process at the latest.
}

// sync writes all that is gathered and waits for the disk.
func (l *Log) sync() {
	l.mu.Lock()
	end := l.chain.tree.size
	l.mu.Unlock()
	if end == l.synced.Load() || l.err.Load() != nil {
		return
	}
	defer l.monitor.Begin()()
	if l.awaitWrite(context.Background(), Position(end)) != nil {
		return
	}
	l.disk.Lock()
	covered, began := l.written.Load(), time.Now()
	var err error
	if !inject.Off("audit-fsync") {
		err = l.segment.file.Sync()
	}
	l.disk.Unlock()
	if err != nil {
		l.fail(err)
		return
	}
	if l.onSync != nil {
		l.onSync(time.Since(began))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.synced.Store(covered)
	l.wakeSynced()
}

func (l *Log) wakeSynced() {
	if l.syncing != nil {
		close(l.syncing)
		l.syncing = nil
	}
}

func (l *Log) check() {
	defer l.monitor.Begin()()
	l.disk.Lock()
	err := l.segment.check()
	l.disk.Unlock()
	if err != nil {
		l.fail(err)
	}
}
