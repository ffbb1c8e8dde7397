//go:build linux

// Package lossyfs is a disk that forgets what was never synced when its power fails.
//
// The files live in the memory of this process and are served by FUSE, so that databases use them
// like any others, mapped into memory or not. Every file and directory has two states: what
// processes see, and what was synced last. LosePower goes back to the second. A new file survives
// only if its directory was synced too.
//
// The disk can also fail a sync, be slow, fill up and hang.
//
// A process must not map files of a disk that it serves itself: a page fault stops the thread that
// should answer it.
package lossyfs

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/conclave-secrets/conclave/e2e/harness/inode"
)

// Disk is a mounted file system.
type Disk struct {
	dir    string
	server *fuse.Server
	undo   *exec.Cmd // unmounts when this process dies
	alive  *os.File  // undo waits for its other end

	mu      sync.RWMutex
	root    *inode.Inode
	lastIno uint64
	pages   int64 // in use
	limit   int64 // pages; 0 means no limit

	syncError atomic.Int32 // a syscall.Errno
	syncs     atomic.Int64
	syncDelay atomic.Int64 // a time.Duration
	readsHang atomic.Bool
	hung      atomic.Pointer[chan struct{}]
}

// Available tells why FUSE cannot be used here, or nil.
func Available() error {
	f, err := os.OpenFile("/dev/fuse", os.O_RDWR, 0)
	if err != nil {
		return fmt.Errorf("FUSE cannot be used: %w", err)
	}
	return f.Close()
}

// Mount puts an empty disk at an existing directory.
func Mount(dir string) (*Disk, error) {
	d := &Disk{dir: dir}
	d.root = d.newInode(syscall.S_IFDIR | 0o700)
	if err := d.mount(); err != nil {
		return nil, err
	}
	if err := d.unmountAtDeath(); err != nil {
		return nil, errors.Join(err, d.unmount())
	}
	return d, nil
}

func (d *Disk) mount() error {
	forever := time.Hour // no change comes from elsewhere, so the kernel may remember
	options := &fs.Options{
		MountOptions: fuse.MountOptions{
			FsName: "lossyfs", Name: "lossyfs", DirectMount: true, DisableXAttrs: true,
			ExplicitDataCacheControl: true, MaxWrite: 1 << 20,
		},
		EntryTimeout: &forever, AttrTimeout: &forever,
		RootStableAttr: &fs.StableAttr{Ino: d.root.Number},
	}
	server, err := fuse.NewServer(fs.NewNodeFS(&node{disk: d, inode: d.root}, options), d.dir, &options.MountOptions)
	if err != nil {
		return fmt.Errorf("mount a lossy disk: %w", err)
	}
	go server.Serve()
	// WaitMount opens a file of the disk without O_CLOEXEC. A program that inherited it would keep
	// the disk busy. NewServer stays outside the lock, because it can start fusermount.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	if err := server.WaitMount(); err != nil {
		return fmt.Errorf("mount a lossy disk: %w", err)
	}
	d.server = server
	return nil
}

func (d *Disk) unmount() error {
	d.Resume()
	var err error
	for range 100 { // the kernel may still be letting go of the files of a process that has just died
		if err = d.server.Unmount(); err == nil {
			d.server.Wait()
			return nil
		}
		time.Sleep(50 * time.Millisecond)
	}
	return fmt.Errorf("unmount %s: %w", d.dir, err)
}

// unmountAtDeath starts a process that outlives this one, however it ends, and then removes the
// mount.
func (d *Disk) unmountAtDeath() error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	d.alive = w
	d.undo = exec.Command("sh", "-c", `read _; umount -l "$1" 2>/dev/null`, "sh", d.dir)
	d.undo.Stdin = r
	d.undo.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	return d.undo.Start()
}

// LosePower reverts the disk to what was synced and mounts it again. The processes that use it must
// be dead. Each part that was not synced asks survives, unless that is nil, whether it had reached
// the disk all the same.
func (d *Disk) LosePower(survives func() bool) error {
	if err := d.unmount(); err != nil {
		return err
	}
	if survives == nil {
		survives = func() bool { return false }
	}
	d.mu.Lock()
	d.pages = 0
	d.revert(d.root, survives, map[*inode.Inode]bool{})
	d.mu.Unlock()
	return d.mount()
}

func (d *Disk) revert(n *inode.Inode, survives func() bool, seen map[*inode.Inode]bool) {
	n.Links++
	if seen[n] {
		return
	}
	seen[n] = true
	n.Links = 1
	n.LosePower(survives)
	d.pages += int64(len(n.Seen.Pages))
	for _, child := range n.Seen.Entries {
		d.revert(child, survives, seen)
	}
}

// Close unmounts the disk and forgets all data.
func (d *Disk) Close() error {
	err := d.unmount()
	_ = d.alive.Close()
	_ = d.undo.Wait()
	return err
}

// FailSync makes every sync fail with errno, and work again when it is 0. As on Linux, what a
// failed sync was to save counts as saved afterwards: a later sync succeeds without it.
func (d *Disk) FailSync(errno syscall.Errno) { d.syncError.Store(int32(errno)) }

// DelaySync makes every sync take so much longer.
func (d *Disk) DelaySync(by time.Duration) { d.syncDelay.Store(int64(by)) }

// Syncs counts the syncs of files and directories.
func (d *Disk) Syncs() int64 { return d.syncs.Load() }

// Limit sets how many bytes fit on the disk; 0 removes the limit.
func (d *Disk) Limit(bytes int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.limit = bytes / inode.PageSize
}

// Hang makes every read, write and sync wait for Resume. Even a killed process ends only then, as
// with a real disk.
func (d *Disk) Hang() {
	d.readsHang.Store(true)
	d.HangWrites()
}

// HangWrites is Hang for a disk whose files are in the page cache. FUSE drops that cache whenever a
// file is resized.
func (d *Disk) HangWrites() {
	gate := make(chan struct{})
	d.hung.CompareAndSwap(nil, &gate)
}

// Resume ends Hang.
func (d *Disk) Resume() {
	d.readsHang.Store(false)
	if gate := d.hung.Swap(nil); gate != nil {
		close(*gate)
	}
}

func (d *Disk) wait() {
	if gate := d.hung.Load(); gate != nil {
		<-*gate
	}
}

func (d *Disk) newInode(mode uint32) *inode.Inode {
	d.lastIno++
	n := inode.New(mode)
	n.Number = d.lastIno
	return n
}

// sync saves a file or directory, or loses the changes when syncs are to fail.
func (d *Disk) sync(n *inode.Inode) syscall.Errno {
	d.wait()
	d.syncs.Add(1)
	// The timers of Go are up to a millisecond late.
	for left := syscall.NsecToTimespec(d.syncDelay.Load()); left.Nano() > 0; {
		if syscall.Nanosleep(&left, &left) != syscall.EINTR {
			break
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if errno := syscall.Errno(d.syncError.Load()); errno != 0 {
		n.FailSync()
		return errno
	}
	n.Sync()
	return 0
}
