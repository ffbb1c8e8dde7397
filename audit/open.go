package audit

import (
	"cmp"
	"context"
	"errors"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/gofrs/flock"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
	"github.com/conclave-secrets/conclave/internal/stall"
)

// Open opens the log in a folder, or begins one. What a crash has left unfinished at the end is
// moved to a file of its own beside the log, and a record says so.
func Open(o Options) (*Log, error) {
	l, err := newLog(o)
	if err != nil {
		return nil, err
	}
	if err := prepareDir(l.dir); err != nil {
		return nil, err
	}
	if l.lock, err = lockDir(l.dir); err != nil {
		return nil, err
	}
	if err := l.start(); err != nil {
		l.release()
		return nil, err
	}
	if err := l.loadCursors(); err != nil {
		l.release()
		return nil, err
	}
	go l.run()
	return l, nil
}

// Inspect reads the end of a closed log as Open does, but changes no file. It reports whether Open
// would have to repair the log or begin a new one.
func Inspect(o Options) (needsRepair bool, err error) {
	l, err := newLog(o)
	if err != nil {
		return false, err
	}
	if _, err := os.Lstat(l.dir); errors.Is(err, os.ErrNotExist) {
		return true, nil
	}
	if err := prepareDir(l.dir); err != nil {
		return false, err
	}
	repairs, err := l.resume(func(string, int64, error) (*Record, error) { return new(Record), nil })
	if l.segment != nil {
		_ = l.segment.file.Close()
	}
	return len(repairs) > 0 || l.segment == nil, err
}

// start continues or begins the log. A log that cannot be written is none, so it writes at once.
func (l *Log) start() error {
	repairs, err := l.resume(l.repair)
	if err != nil {
		return err
	}
	l.head.set(&l.chain.tree)
	l.written.Store(l.head.size)
	if l.segment == nil {
		l.beginSegment()
	}
	if _, err := l.Append(repairs...); err != nil {
		return err
	}
	l.sync()
	return l.Synced(context.Background(), Position(l.chain.tree.size))
}

func newLog(o Options) (*Log, error) {
	if !validNode(o.Node) {
		return nil, fault.New(fault.Invalid, "the node ID may contain only letters, digits, dots, hyphens and underscores")
	}
	l := &Log{
		due: time.NewTimer(syncEvery), unsynced: true,
		dir: filepath.Clean(o.Dir), limit: o.SegmentBytes, logger: o.Logger, create: o.create, cluster: o.Cluster, room: o.MakeRoom,
		monitor: stall.Monitor{Limit: o.stalled}, onSync: o.OnSync,
		chain: chain{node: o.Node, last: linkTo([32]byte{})}, batch: newBatch(), spare: newBatch(),
		failed: make(chan struct{}), kick: make(chan struct{}, 1), quit: make(chan struct{}), finished: make(chan struct{}),
	}
	l.lines.New = func() any { return new([][]byte) }
	if l.limit == 0 {
		l.limit = defaultSegmentBytes
	}
	if l.logger == nil {
		l.logger = slog.New(slog.DiscardHandler)
	}
	if l.room == nil {
		l.room = func() bool { return false }
	}
	if l.create == nil {
		l.create = createFile
	}
	return l, nil
}

// resume continues the newest segment, if there is one, and returns the records of what it had to
// repair.
func (l *Log) resume(repair func(path string, good int64, why error) (*Record, error)) (repairs []*Record, err error) {
	paths, err := segments(l.dir)
	if err != nil {
		return nil, fault.Wrap(err, fault.Precondition, "cannot read the audit log directory %s", l.dir)
	}
	for ; len(paths) > 0 && l.segment == nil; paths = paths[:len(paths)-1] {
		path := paths[len(paths)-1]
		good, end, err := l.continueSegment(path)
		if err != nil {
			return nil, fault.Wrap(err, fault.Precondition, "cannot continue the audit log in %s: %v", path, err)
		}
		if end == nil {
			continue
		}
		record, err := repair(path, good, end)
		if err != nil {
			return nil, fault.Wrap(err, fault.Precondition, "cannot repair the end of the audit log in %s: %v", path, err)
		}
		repairs = append(repairs, record)
	}
	return repairs, nil
}

// continueSegment takes up the chain where a segment ceases to hold together, and returns how much
// is good and why no more. Nothing is when the header is not whole: the log then ends with the
// segment before, which was synced before this one began.
func (l *Log) continueSegment(path string) (good int64, end, err error) {
	f, err := openRegular(path, os.O_RDWR|os.O_APPEND)
	if errors.Is(err, os.ErrNotExist) {
		return 0, nil, errors.New("the newest file is compressed; put back the file that followed it, or decompress it with zstd -d")
	}
	if err != nil {
		return 0, nil, err
	}
	r, err := newReader(f, nil)
	if err == nil {
		err = l.own(&r.header)
	}
	for err == nil {
		_, err = r.next()
	}
	var damage *Finding
	switch {
	case err == io.EOF:
		err = nil
	case err == errTorn, err == errNoHeader, errors.As(err, &damage):
		end, err = err, nil
	}
	if r == nil || r.good == 0 || err != nil {
		return 0, end, errors.Join(err, f.Close())
	}
	l.chain, l.size = *r.chain, r.good
	l.segment = &segment{file: f, path: path}
	l.segment.sent.Store(r.good)
	l.segment.landed.Store(r.good)
	return r.good, end, nil
}

// own refuses to continue the log of somebody else.
func (l *Log) own(h *header) error {
	switch {
	case h.Node != l.chain.node:
		return fault.New(fault.Precondition, "the log belongs to node %s; give this node its own directory", h.Node)
	case h.Cluster != l.cluster:
		return fault.New(fault.Precondition, "the log belongs to another cluster, %q; move it away to start a new log", h.Cluster)
	}
	return nil
}

// repair sets aside what follows the good part of a segment and returns the record of it.
func (l *Log) repair(path string, good int64, why error) (*Record, error) {
	kept, size, err := setAside(path, good)
	if err != nil {
		return nil, err
	}
	if good == 0 {
		if err := errors.Join(os.Remove(path), fsync.Dir(l.dir)); err != nil {
			return nil, err
		}
	}
	level := slog.LevelWarn
	if why != errTorn {
		level = slog.LevelError
	}
	l.logger.Log(context.Background(), level, "the end of the audit log was inconsistent and was moved to a separate file",
		"file", path, "bytes", size, "kept_in", kept, "cause", why)
	return &Record{
		Time: time.Now(), Kind: Event, Verb: "repair", Path: "audit/" + filepath.Base(path), Fields: []Field{
			{Name: "bytes", Value: strconv.FormatInt(size, 10)}, {Name: "kept_in", Value: kept}, {Name: "cause", Value: why.Error()},
		},
	}, nil
}

// lockDir keeps other processes from repairing or continuing a log that is in use.
func lockDir(dir string) (*flock.Flock, error) {
	lock := flock.New(dir, flock.SetFlag(os.O_RDONLY))
	if locked, err := lock.TryLock(); !locked {
		return nil, fault.Wrap(cmp.Or(err, errLocked), fault.Precondition, "cannot lock the audit log in %s; is the node already running?", dir)
	}
	return lock, nil
}

var errLocked = errors.New("another process has the lock")
