package cluster

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/inject"
	"github.com/conclave-secrets/conclave/internal/sleep"
)

// appliedFile remembers the newest entry that the node has applied:
//
//	00 00 00 00 00 00 0f fe   index
//	00 00 00 00 00 00 00 07   term
//	18 c4 a1 5e 77 02 9b 10   EntryID.Appended
//	xx xx xx xx               CRC-32 of the above
//
// The file is overwritten before each batch is applied, but synced only every appliedSyncInterval.
// So it survives the end of the process exactly, and a power failure as a slightly earlier entry.
// Any earlier entry is true as well, so a file that is old, damaged or missing is never an error.
type appliedFile struct {
	file   *os.File
	newest atomic.Pointer[EntryID]
	// failure is that of the latest write or sync.
	failure atomic.Pointer[error]
}

const (
	appliedSize         = 3*8 + 4
	appliedSyncInterval = 5 * time.Second
)

func openApplied(dir string) (*appliedFile, error) {
	file, err := os.OpenFile(filepath.Join(dir, "applied"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	a := &appliedFile{file: file}
	a.newest.Store(new(EntryID))
	return a, nil
}

// read returns the entry in the file, or the zero value.
func (a *appliedFile) read() EntryID {
	var b [appliedSize]byte
	if _, err := a.file.ReadAt(b[:], 0); err != nil {
		return EntryID{}
	}
	if crc32.ChecksumIEEE(b[:24]) != binary.BigEndian.Uint32(b[24:]) {
		return EntryID{}
	}
	return EntryID{
		Index:    binary.BigEndian.Uint64(b[:]),
		Term:     binary.BigEndian.Uint64(b[8:]),
		Appended: int64(binary.BigEndian.Uint64(b[16:])),
	}
}

func (a *appliedFile) entry() EntryID { return *a.newest.Load() }

// advance notes an entry that is about to be applied. One goroutine at a time calls it.
func (a *appliedFile) advance(entry EntryID) {
	if entry.Index <= a.entry().Index {
		return
	}
	a.newest.Store(&entry)
	var b [appliedSize]byte
	binary.BigEndian.PutUint64(b[:], entry.Index)
	binary.BigEndian.PutUint64(b[8:], entry.Term)
	binary.BigEndian.PutUint64(b[16:], uint64(entry.Appended))
	binary.BigEndian.PutUint32(b[24:], crc32.ChecksumIEEE(b[:24]))
	if _, err := a.file.WriteAt(b[:], 0); err != nil {
		a.fail(err)
	}
}

func (a *appliedFile) fail(err error) { a.failure.Store(&err) }

func (a *appliedFile) close() {
	_ = a.file.Sync() // an earlier entry is true as well
	_ = a.file.Close()
}

// syncApplied syncs the file while it changes, until ctx is done.
func (n *Node) syncApplied(ctx context.Context) {
	var synced EntryID
	for sleep.About(ctx, appliedSyncInterval) {
		entry := n.applied.entry()
		if entry == synced {
			continue
		}
		synced = entry
		if err := n.applied.file.Sync(); err != nil {
			n.applied.fail(err)
		}
		if err := n.applied.failure.Swap(nil); err != nil {
			n.log.Warn("cannot save the applied position; check the disk", "error", *err)
		}
	}
}

// appliedIndex returns the index up to which no entry may be replaced.
func (n *Node) appliedIndex() uint64 {
	return max(n.applied.entry().Index, n.cfg.FSM.State().Index())
}

// resumeApplied applies the log up to the entry that an earlier process had applied. Raft itself
// would wait for a leader, and that leader can have another history.
func (n *Node) resumeApplied(inst *instance) error {
	remembered := n.applied.read()
	if remembered.Index <= n.cfg.FSM.State().Index() || inject.Off("applied-position") {
		return nil
	}
	if !n.contains(remembered) { // the file was copied later than the log
		return nil
	}
	if err := n.applyLog(context.Background(), n.cfg.FSM, inst.loadedSnapshot().Index, remembered.Index); err != nil {
		return fault.Wrap(err, fault.Internal, "cannot apply the log in %s again", n.cfg.Dir)
	}
	n.applied.advance(remembered)
	return nil
}
