// Package store keeps the Raft log, the term and the vote of a node on disk: in bolt, and the
// newest entries in a journal before it. See DESIGN.md.
//
// Raft is safe only if a node never forgets what it has acknowledged. After a damaged value or a
// failed write, the node therefore stops and acknowledges nothing more. A stalled write has lost
// nothing, so the store waits for it.
package store

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/stall"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"
)

// ErrCorrupt says that a value on disk is not what was written. This member must never vote again.
var ErrCorrupt error = fault.New(fault.Internal,
	"the Raft log of this node is damaged; remove the node from the cluster and join it again. "+LastCopyAdvice)

// LastCopyAdvice follows the advice to join a damaged node again, which needs another node.
const LastCopyAdvice = "If no other node has the data, delete nothing: move the data directory aside, and run 'conclave operator init --from-snapshot' on a new one"

var errClosed = errors.New("the Raft log is closed")

// Options configures a Store.
type Options struct {
	// Path is the file of bolt, NAME.db. The journal is NAME.journal.
	Path string
	// Fatal is called once with an error after which this process must neither write nor
	// acknowledge anything. It should not return.
	Fatal func(error)
	// MakeRoom is called when the disk is full. It reports whether it has freed some space, so that
	// the write is tried again; nil means never.
	MakeRoom func() bool
	// OnSync, if set, receives the duration of each append, including its sync.
	OnSync func(time.Duration)
}

// Store is a raft.LogStore and a raft.StableStore.
type Store struct {
	disk  disk
	path  string
	fatal func(error)
	room  func() bool
	err   atomic.Pointer[error] // why nothing works any more

	writing lock         // of bolt
	reading sync.RWMutex // held by readers, and by who must have none
	monitor stall.Monitor
	onSync  func(time.Duration)

	recent  cache
	stable  stable
	journal journal
}

// lock is a mutex that is taken in the order of arrival, so that no loop of writes keeps another
// writer out. In testing/synctest time goes on while it is waited for.
type lock chan struct{}

func (l lock) lock()   { l <- struct{}{} }
func (l lock) unlock() { <-l }

var (
	_ raft.LogStore    = (*Store)(nil)
	_ raft.StableStore = (*Store)(nil)
)

// disk is what the store needs of raft-boltdb.
type disk interface {
	raft.LogStore
	Set(key, value []byte) error
	Get(key []byte) ([]byte, error)
	Stats() bbolt.Stats
	Close() error
}

// Open opens the store at a path, or creates it.
func Open(o Options) (*Store, error) {
	d, err := openBolt(o.Path, false)
	if err != nil {
		return nil, err
	}
	// Bolt's lock guards the journal too. And bolt has just committed, so what a killed process
	// left unsynced in its file is on the disk before the journal is judged by it.
	f, err := os.OpenFile(journalPath(o.Path), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		_ = d.Close()
		return nil, fmt.Errorf("open the Raft log: %w", err)
	}
	s, err := open(d, ring{file: dataFile{f}, sectors: inject.Size[uint64]("journal", ringSectors)}, o)
	if err != nil {
		_, _ = f.Close(), d.Close()
		return nil, err
	}
	inject.Reached("log opened", s)
	return s, fsync.Dir(filepath.Dir(o.Path))
}

func openBolt(path string, readOnly bool) (disk, error) {
	if err := checkMeta(path); err != nil {
		return nil, err
	}
	var d disk
	err := protect(func() (err error) {
		d, err = raftboltdb.New(raftboltdb.Options{
			Path: path, NoSync: inject.Off("fsync"), MsgpackUseNewTimeFormat: true,
			// The map finds free pages quickly however many there are after a compaction.
			BoltOptions: &bbolt.Options{Timeout: time.Second, FreelistType: bbolt.FreelistMapType, ReadOnly: readOnly, PreLoadFreelist: true},
		})
		return err
	})
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return nil, fault.Wrap(err, fault.Precondition, "another process is using %s; stop it first", path)
	case errors.Is(err, bolterrors.ErrInvalid), errors.Is(err, bolterrors.ErrChecksum):
		return nil, fmt.Errorf("%w: %w", ErrCorrupt, err)
	case err != nil:
		return nil, fmt.Errorf("open the Raft log: %w", err)
	}
	return d, nil
}

func journalPath(path string) string { return strings.TrimSuffix(path, ".db") + ".journal" }

func open(d disk, r ring, o Options) (*Store, error) {
	s := &Store{disk: d, path: o.Path, fatal: o.Fatal, room: o.MakeRoom, onSync: o.OnSync, writing: make(lock, 1)}
	s.journal = journal{appending: make(lock, 1), ring: r, piece: inject.Size[uint64]("journal piece", pieceSectors)}
	if err := s.attempt(s.load); err != nil {
		return nil, err
	}
	if err := s.replay(); err != nil {
		return nil, err
	}
	return s, nil
}

// Close closes the store once a write under way has ended. Unless the store has failed, it empties
// the journal first, so that versions without one can open the log.
func (s *Store) Close() (err error) {
	s.journal.appending.lock()
	defer s.journal.appending.unlock()
	if s.failed() == nil && s.journal.ring.used() {
		err = s.emptyJournal()
	}
	s.err.CompareAndSwap(nil, &errClosed)
	s.journal.mover.Wait()
	s.writing.lock()
	defer s.writing.unlock()
	_ = s.journal.ring.file.Close() // all of it is synced
	return errors.Join(err, s.disk.Close())
}

// Stats is what the log costs on disk, besides the journal, whose size is fixed.
type Stats struct {
	FileBytes int64
	FreePages int // pages that the file holds for later use
	FreeList  int // bytes written at every commit to remember them
}

// Stats returns what the log costs on disk now.
func (s *Store) Stats() Stats {
	b := s.disk.Stats()
	stats := Stats{FreePages: b.FreePageN + b.PendingPageN, FreeList: b.FreelistInuse}
	if info, err := os.Stat(s.path); err == nil {
		stats.FileBytes = info.Size()
	}
	return stats
}

// Stalled reports whether a write has been running for longer than stall.DiskLimit.
func (s *Store) Stalled() bool { return s.monitor.Stalled() }

func (s *Store) failed() error {
	if err := s.err.Load(); err != nil {
		return *err
	}
	return nil
}

// fail ends the use of the store and returns the error that did.
func (s *Store) fail(err error) error {
	if s.err.CompareAndSwap(nil, &err) && s.fatal != nil {
		s.fatal(err)
	}
	return s.failed()
}

// read runs a look at the disk. Only a missing entry is an error that the node survives.
func (s *Store) read(look func() error) error {
	if err := s.failed(); err != nil {
		return err
	}
	s.reading.RLock()
	err := protect(look)
	s.reading.RUnlock()
	if err == nil || errors.Is(err, raft.ErrLogNotFound) {
		return err
	}
	return s.fail(err)
}

// write runs a change of bolt, one at a time.
func (s *Store) write(change func() error) error {
	s.writing.lock()
	defer s.writing.unlock()
	return s.watch(change)
}

// watch runs a change of either file. After a failure it rejects all changes, because the next
// fsync may report success although the data is lost.
func (s *Store) watch(change func() error) error {
	if inject.Off("sticky-write-error") {
		return protect(change)
	}
	if err := s.failed(); err != nil {
		return err
	}
	if err := s.attempt(change); err != nil {
		return s.fail(fmt.Errorf("write the Raft log: %w", err))
	}
	return nil
}

// attempt runs a change, and again for as long as the disk is full and room can be made.
func (s *Store) attempt(change func() error) error {
	if !inject.Off("hung-disk") {
		defer s.monitor.Begin()()
	}
	err := protect(change)
	for fault.NoSpace(err) && s.room != nil && s.room() {
		if err = protect(change); err == nil {
			inject.Reached("ENOSPC recovered")
		}
	}
	return cmp.Or(err, s.failed())
}

// protect turns what happens to bolt on a damaged file, a panic or a fault in its mapped memory,
// into ErrCorrupt.
func protect(f func() error) (err error) {
	if inject.Off("page-faults") {
		return f()
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("%w: %v", ErrCorrupt, r)
		}
	}()
	return f()
}
