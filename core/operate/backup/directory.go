package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/conclave-secrets/conclave/internal/fault"
	"github.com/conclave-secrets/conclave/internal/fsync"
	"github.com/conclave-secrets/conclave/internal/stall"
)

const (
	// unfinished ends the name of a file that is being written.
	unfinished = ".part"
	// spare is how many bytes of a disk snapshots leave free: the node may have its own data there,
	// and exits when it cannot write.
	spare = 256 << 20
	// stallLimit is how long one system call may take.
	stallLimit = 30 * time.Second
	// syncEvery bounds the bytes that one fsync flushes, so that a slow disk does not look stalled.
	syncEvery = 16 << 20
)

// directory is one on this machine. It may be a network mount that hangs, and nothing interrupts a
// system call there. So operations take turns, and a hanging mount blocks one thread at most.
type directory struct {
	path       string
	spare      int64
	stallLimit time.Duration
	turn       chan struct{}
	// stalled reports that the operation that has the turn is overdue.
	stalled atomic.Bool
}

func newDirectory(path string) *directory {
	return &directory{path: path, spare: spare, stallLimit: stallLimit, turn: make(chan struct{}, 1)}
}

// run runs an operation in its turn. It does not wait for one that stalls or outlives ctx.
func (d *directory) run(ctx context.Context, do func(context.Context) (bool, error)) (bool, error) {
	if d.stalled.Load() && len(d.turn) > 0 {
		return false, d.explain(stall.ErrStalled)
	}
	result, err := stall.Run(ctx, d.stallLimit, func(ctx context.Context) (bool, error) {
		select {
		case d.turn <- struct{}{}:
			defer func() { <-d.turn }()
			d.stalled.Store(false)
			return do(ctx)
		case <-ctx.Done():
			return false, ctx.Err()
		}
	})
	if errors.Is(err, stall.ErrStalled) {
		d.stalled.Store(true)
	}
	return result, d.explain(err)
}

// put writes a file under a temporary name, and renames it once all of it is on the disk. It
// reports whether the directory is on a network file system.
func (d *directory) put(ctx context.Context, name string, r io.Reader) (remote bool, err error) {
	return d.run(ctx, func(ctx context.Context) (bool, error) {
		path := filepath.Join(d.path, name)
		f, err := os.OpenFile(path+unfinished, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return false, err
		}
		w := &sparing{file: f, spare: d.spare}
		if _, err = io.Copy(w, stall.Reader(ctx, io.NopCloser(r))); err == nil {
			err = f.Sync()
		}
		if err = errors.Join(err, f.Close(), ctx.Err()); err == nil {
			err = os.Rename(f.Name(), path)
		}
		if err != nil {
			return false, errors.Join(err, os.Remove(f.Name()))
		}
		return slices.Contains(networkFileSystems, uint32(w.disk.Type)), fsync.Dir(d.path)
	})
}

// networkFileSystems are types that statfs(2) reports. FUSE is not among them, because it can be
// local.
var networkFileSystems = []uint32{unix.NFS_SUPER_MAGIC, unix.SMB_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.CEPH_SUPER_MAGIC}

// sparing writes to a file as long as its disk has room.
type sparing struct {
	file     *os.File
	spare    int64
	disk     unix.Statfs_t
	unsynced int
}

func (w *sparing) Write(b []byte) (int, error) {
	if err := unix.Fstatfs(int(w.file.Fd()), &w.disk); err != nil {
		return 0, err
	}
	if int64(w.disk.Bavail)*w.disk.Bsize < w.spare+int64(len(b)) {
		return 0, &fs.PathError{Op: "write", Path: w.file.Name(), Err: unix.ENOSPC}
	}
	n, err := w.file.Write(b)
	if w.unsynced += n; err == nil && w.unsynced >= syncEvery {
		w.unsynced, err = 0, w.file.Sync()
	}
	return n, err
}

// remove deletes a file, and reports whether there was one. It fails if the directory is missing,
// because its disk may not be mounted.
func (d *directory) remove(ctx context.Context, name string) (existed bool, err error) {
	return d.run(ctx, func(context.Context) (existed bool, err error) {
		if _, err := os.Stat(d.path); err != nil {
			return false, err
		}
		for _, name := range []string{name + unfinished, name} {
			switch err := os.Remove(filepath.Join(d.path, name)); {
			case err == nil:
				existed = true
			case !errors.Is(err, fs.ErrNotExist):
				return existed, err
			}
		}
		return existed, nil
	})
}

func (d *directory) explain(err error) error {
	if err == nil {
		return nil
	}
	cause := "see the server log"
	if at, ok := errors.AsType[*fs.PathError](err); ok {
		cause = at.Err.Error() + "; the directory must exist there and be writable for the node"
	}
	switch {
	case errors.Is(err, stall.ErrStalled):
		cause = "the file system has stopped responding; check the mount"
	case errors.Is(err, unix.EROFS):
		cause += "; under systemd, add it to ReadWritePaths"
	}
	return fault.Wrap(err, fault.Unavailable, "cannot keep snapshots in %s on the leader's machine: %s", d.path, cause)
}
