// Package audit is a node's durable log of who did what, made so that nobody changes it unnoticed
// (G5).
//
// A log is a folder of files with a JSON object a line. Each line is a leaf of one hash tree that
// spans all files, and says which line it follows:
//
//	{"format":1,"time":"2026-12-17T05:55:00.975413Z","cluster":"c1","tree":[],"node":"n1","n":0,"prev":"AAAAAAAAAAAAAAAA","sum":"bcdngtVZ8KxAVc8O"}
//	{"time":"2026-12-17T05:55:01.250000Z","kind":"request","id":"k7",...,"node":"n1","n":1,"prev":"bcdngtVZ8KxAVc8O","sum":"UHNiDF7k2GUAhuDi"}
//
// DESIGN.md beside this file has the reasons.
package audit

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/gofrs/flock"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/stall"
)

const (
	// syncEvery keeps what is written but not on the disk younger than the 50 ms of G5, with time
	// for the fsync itself.
	syncEvery = 35 * time.Millisecond
	// checkEvery lets a deleted or replaced file be noticed within a second.
	checkEvery = 500 * time.Millisecond
	// maxGathered bounds what waits for a slow disk.
	maxGathered = 64 << 20
	// keepBuffer is the largest buffer that is kept for the next batch.
	keepBuffer = 1 << 20

	defaultSegmentBytes = 128 << 20
)

// Position is a place in the log: the number of records before it.
type Position uint64

// Options say where a log is and whose it is.
type Options struct {
	// Dir holds nothing but the log. It is made when it does not exist.
	Dir string
	// Node is the id of the node that writes the log: letters, digits, dot, dash and underscore.
	Node string
	// Cluster is the id of the node's cluster.
	Cluster string
	// SegmentBytes is the size at which a new file is begun; 0 means 128 MiB.
	SegmentBytes int64
	// MakeRoom is called when the disk is full. It reports whether it has freed some space, so that
	// the log goes on; nil means never.
	MakeRoom func() bool
	// Logger hears of repairs and of the failure that ends the log; nil means none.
	Logger *slog.Logger
	// OnSync, if set, receives the duration of each fsync.
	OnSync func(time.Duration)

	create  func(path string) (file, error)
	stalled time.Duration
}

// Log is an open log. It is safe for many goroutines.
type Log struct {
	dir     string
	cluster string
	limit   int64
	logger  *slog.Logger
	room    func() bool
	create  func(path string) (file, error)
	monitor stall.Monitor
	onSync  func(time.Duration)
	lines   sync.Pool // of *[][]byte: records are encoded outside the lock
	// crowded is set while requests wait for writes concurrently. A single client gains nothing by
	// yielding.
	crowded atomic.Bool

	mu      sync.Mutex
	chain   chain  // what the next record follows
	size    int64  // of the newest segment, with what is gathered for it
	batch   *batch // gathered
	flight  *batch // being written; nil when nobody writes
	spare   *batch
	head    tree          // of what is written
	syncing chan struct{} // closed after the next fsync; nil when nobody waits
	// due fires syncEvery after the first record that no such sync has covered; unsynced says that
	// it runs.
	due      *time.Timer
	unsynced bool

	written, synced, wanted atomic.Uint64

	cursors cursors

	lock    *flock.Flock // the folder
	disk    sync.Mutex   // held around an fsync and the change to a new segment
	segment *segment     // changed by who writes

	indexes indexes

	err      atomic.Pointer[fault.Error]
	failed   chan struct{}
	kick     chan struct{}
	closing  sync.Once
	quit     chan struct{}
	finished chan struct{}
}

// Append adds records in their order and returns the position after them. It never waits for the
// disk: the records are in the log for sure once Written or Synced says so. They may be used again
// at once.
func (l *Log) Append(records ...*Record) (Position, error) {
	if len(records) == 0 {
		return 0, nil
	}
	buffers := l.lines.Get().(*[][]byte)
	defer l.lines.Put(buffers)
	for len(*buffers) < len(records) {
		*buffers = append(*buffers, nil)
	}
	lines := (*buffers)[:len(records)]
	for i, r := range records {
		if lines[i] = appendRecord(append(lines[i][:0], 0), r); len(lines[i]) > maxLine-512 {
			return 0, fault.New(fault.Invalid, "the request is too large for the audit log; shorten its paths and metadata")
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.ready(); err != nil {
		return 0, err
	}
	for i := range lines {
		if l.size >= l.limit {
			l.beginSegment()
		}
		lines[i] = l.add(lines[i])
	}
	return Position(l.chain.tree.size), nil
}

func (l *Log) ready() error {
	if err := l.err.Load(); err != nil {
		return err
	}
	if len(l.batch.lines) > maxGathered {
		return fault.New(fault.Unavailable, "the audit log disk cannot keep up with the request rate; try again later")
	}
	return nil
}

// add seals a line, which begins after a zero byte, and gathers it. It is called with mu held.
func (l *Log) add(line []byte) []byte {
	if !l.unsynced {
		l.unsynced = true
		l.due.Reset(syncEvery)
	}
	line = l.chain.seal(line)
	l.batch.lines = append(l.batch.lines, line[1:]...)
	l.size += int64(len(line) - 1)
	return line
}

// beginSegment gathers the header of a new segment, unless the batch has one already. It is called
// with mu held.
func (l *Log) beginSegment() {
	if l.batch.cut >= 0 {
		return
	}
	l.batch.cut, l.batch.first = len(l.batch.lines), l.chain.tree.size
	l.size = 0
	l.add(appendHeader([]byte{0}, time.Now(), l.cluster, &l.chain.tree))
}

// Head returns the tree over all that is written. Before it is kept anywhere else, wait for
// Synced(Position(Size)): a checkpoint must not know more than the disk.
func (l *Log) Head() Checkpoint {
	l.mu.Lock()
	defer l.mu.Unlock()
	return Checkpoint{Cluster: l.cluster, Node: l.chain.node, Size: l.head.size, Root: l.head.root(), Time: time.Now().UTC()}
}

// Failed is closed at the first error of a write or an fsync, and when the file is deleted,
// replaced or cut. From then on every call fails: what the kernel says of a disk after its first
// error cannot be trusted.
func (l *Log) Failed() <-chan struct{} { return l.failed }

// Stalled reports whether the disk has not completed an operation for 10 seconds. The log continues
// when the disk does.
func (l *Log) Stalled() bool { return l.monitor.Stalled() }

func (l *Log) fail(cause error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	_ = l.failLocked(cause)
}

// failLocked makes the log fail, unless it has ended before, and returns why it has. It is called
// with mu held.
func (l *Log) failLocked(cause error) error {
	if err := l.err.Load(); err != nil {
		return err
	}
	err := fault.Wrap(cause, fault.Unavailable, "the audit log cannot be written, so this node rejects all requests; see the server log")
	l.logger.Error("the audit log cannot be written; fix the disk and restart the node", "dir", l.dir, "cause", cause)
	l.err.Store(err)
	close(l.failed)
	l.wakeEverybody()
	return err
}

func (l *Log) wakeEverybody() {
	l.flight.wakeAll()
	l.batch.wakeAll()
	l.wakeSynced()
}

var errClosed = fault.New(fault.Unavailable, "the audit log is closed: the node is stopping")

// Close syncs what is left and closes the log. Calls after it fail.
func (l *Log) Close() error {
	l.closing.Do(func() { close(l.quit) })
	select {
	case <-l.finished:
	case <-l.failed: // The disk may never answer.
	}
	if err := l.err.Load(); err != errClosed {
		return err
	}
	return nil
}
