//go:build linux

package lossyfs

import (
	"context"
	"maps"
	"slices"
	"syscall"
	"time"

	"github.com/hanwen/go-fuse/v2/fs"
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/conclave-secrets/conclave/e2e/harness/inode"
)

// node shows an inode to FUSE.
type node struct {
	fs.Inode
	disk  *Disk
	inode *inode.Inode
}

// handle is an open file. Files opened for synchronous writing sync each write.
type handle struct{ synchronous bool }

var _ = []any{
	fs.NodeLookuper(&node{}), fs.NodeReaddirer(&node{}), fs.NodeGetattrer(&node{}), fs.NodeSetattrer(&node{}),
	fs.NodeCreater(&node{}), fs.NodeMkdirer(&node{}), fs.NodeMknoder(&node{}), fs.NodeLinker(&node{}),
	fs.NodeSymlinker(&node{}), fs.NodeReadlinker(&node{}), fs.NodeUnlinker(&node{}), fs.NodeRmdirer(&node{}),
	fs.NodeRenamer(&node{}), fs.NodeOpener(&node{}), fs.NodeReader(&node{}), fs.NodeWriter(&node{}),
	fs.NodeFsyncer(&node{}), fs.NodeFlusher(&node{}), fs.NodeAllocater(&node{}), fs.NodeStatfser(&node{}),
}

func (n *node) child(ctx context.Context, in *inode.Inode, out *fuse.EntryOut) *fs.Inode {
	describe(in, &out.Attr)
	return n.NewInode(ctx, &node{disk: n.disk, inode: in}, fs.StableAttr{Mode: in.Kind(), Ino: in.Number})
}

func describe(n *inode.Inode, a *fuse.Attr) {
	a.Ino, a.Mode, a.Nlink, a.Uid, a.Gid = n.Number, n.Mode, n.Links, n.UID, n.GID
	a.Size, a.Blocks, a.Blksize = uint64(n.Seen.Size), uint64(len(n.Seen.Pages))*inode.PageSize/512, inode.PageSize
	a.SetTimes(&n.Modified, &n.Modified, &n.Modified)
}

func (n *node) Lookup(ctx context.Context, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	n.disk.mu.RLock()
	defer n.disk.mu.RUnlock()
	in := n.inode.Seen.Entries[name]
	if in == nil {
		return nil, syscall.ENOENT
	}
	return n.child(ctx, in, out), 0
}

func (n *node) Readdir(context.Context) (fs.DirStream, syscall.Errno) {
	n.disk.mu.RLock()
	defer n.disk.mu.RUnlock()
	var list []fuse.DirEntry
	for _, name := range slices.Sorted(maps.Keys(n.inode.Seen.Entries)) {
		in := n.inode.Seen.Entries[name]
		list = append(list, fuse.DirEntry{Name: name, Ino: in.Number, Mode: in.Kind()})
	}
	return fs.NewListDirStream(list), 0
}

func (n *node) Getattr(_ context.Context, _ fs.FileHandle, out *fuse.AttrOut) syscall.Errno {
	n.disk.mu.RLock()
	defer n.disk.mu.RUnlock()
	describe(n.inode, &out.Attr)
	return 0
}

func (n *node) Setattr(_ context.Context, _ fs.FileHandle, in *fuse.SetAttrIn, out *fuse.AttrOut) syscall.Errno {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	if mode, ok := in.GetMode(); ok {
		n.inode.Mode = n.inode.Kind() | mode&0o7777
	}
	if uid, ok := in.GetUID(); ok {
		n.inode.UID = uid
	}
	if gid, ok := in.GetGID(); ok {
		n.inode.GID = gid
	}
	if size, ok := in.GetSize(); ok {
		before := len(n.inode.Seen.Pages)
		n.inode.Truncate(int64(size))
		n.disk.pages += int64(len(n.inode.Seen.Pages) - before)
	}
	if mtime, ok := in.GetMTime(); ok {
		n.inode.Modified = mtime
	}
	describe(n.inode, &out.Attr)
	return 0
}

// add makes a new inode under a name.
func (n *node) add(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*inode.Inode, *fs.Inode) {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	in := n.disk.newInode(mode)
	if caller, ok := fuse.FromContext(ctx); ok {
		in.UID, in.GID = caller.Uid, caller.Gid
	}
	n.inode.Seen.Entries[name] = in
	return in, n.child(ctx, in, out)
}

func (n *node) Create(ctx context.Context, name string, flags, mode uint32, out *fuse.EntryOut) (
	*fs.Inode, fs.FileHandle, uint32, syscall.Errno,
) {
	_, child := n.add(ctx, name, syscall.S_IFREG|mode&0o7777, out)
	return child, open(flags), fuse.FOPEN_KEEP_CACHE, 0
}

func (n *node) Mkdir(ctx context.Context, name string, mode uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	_, child := n.add(ctx, name, syscall.S_IFDIR|mode&0o7777, out)
	return child, 0
}

// Mknod makes sockets and named pipes, which the kernel serves itself.
func (n *node) Mknod(ctx context.Context, name string, mode, _ uint32, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	_, child := n.add(ctx, name, mode, out)
	return child, 0
}

func (n *node) Symlink(ctx context.Context, target, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	in, child := n.add(ctx, name, syscall.S_IFLNK|0o777, out)
	in.Target = target
	return child, 0
}

func (n *node) Readlink(context.Context) ([]byte, syscall.Errno) { return []byte(n.inode.Target), 0 }

func (n *node) Link(ctx context.Context, target fs.InodeEmbedder, name string, out *fuse.EntryOut) (*fs.Inode, syscall.Errno) {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	in := target.(*node).inode
	in.Links++
	n.inode.Seen.Entries[name] = in
	return n.child(ctx, in, out), 0
}

func (n *node) Unlink(_ context.Context, name string) syscall.Errno {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	n.unlink(name)
	return 0
}

func (n *node) unlink(name string) {
	in := n.inode.Seen.Entries[name]
	if in == nil {
		return
	}
	delete(n.inode.Seen.Entries, name)
	if in.Links--; in.Links == 0 {
		n.disk.pages -= int64(len(in.Seen.Pages))
	}
}

func (n *node) Rmdir(_ context.Context, name string) syscall.Errno {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	if len(n.inode.Seen.Entries[name].Seen.Entries) > 0 {
		return syscall.ENOTEMPTY
	}
	n.unlink(name)
	return 0
}

const renameNoReplace = 1

func (n *node) Rename(_ context.Context, name string, to fs.InodeEmbedder, newName string, flags uint32) syscall.Errno {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	target := to.(*node)
	in, old := n.inode.Seen.Entries[name], target.inode.Seen.Entries[newName]
	switch {
	case flags&^renameNoReplace != 0:
		return syscall.EINVAL
	case flags == renameNoReplace && old != nil:
		return syscall.EEXIST
	case in == old:
		return 0
	case old != nil && old.IsDir() && len(old.Seen.Entries) > 0:
		return syscall.ENOTEMPTY
	}
	target.unlink(newName)
	delete(n.inode.Seen.Entries, name)
	target.inode.Seen.Entries[newName] = in
	return 0
}

func open(flags uint32) fs.FileHandle {
	return &handle{synchronous: flags&(syscall.O_SYNC|syscall.O_DSYNC) != 0}
}

func (n *node) Open(_ context.Context, flags uint32) (fs.FileHandle, uint32, syscall.Errno) {
	return open(flags), fuse.FOPEN_KEEP_CACHE, 0
}

func (n *node) Read(_ context.Context, _ fs.FileHandle, to []byte, offset int64) (fuse.ReadResult, syscall.Errno) {
	if n.disk.readsHang.Load() {
		n.disk.wait()
	}
	n.disk.mu.RLock()
	defer n.disk.mu.RUnlock()
	return fuse.ReadResultData(to[:n.inode.Read(to, offset)]), 0
}

func (n *node) Write(_ context.Context, h fs.FileHandle, data []byte, offset int64) (uint32, syscall.Errno) {
	n.disk.wait()
	if errno := n.write(data, offset); errno != 0 {
		return 0, errno
	}
	if h, ok := h.(*handle); ok && h.synchronous {
		if errno := n.disk.sync(n.inode); errno != 0 {
			return 0, errno
		}
	}
	return uint32(len(data)), 0
}

func (n *node) write(data []byte, offset int64) syscall.Errno {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	if n.disk.limit > 0 {
		wanted := n.inode.MissingPages(offset, len(data))
		if wanted > 0 && n.disk.pages+wanted > n.disk.limit {
			return syscall.ENOSPC
		}
	}
	before := len(n.inode.Seen.Pages)
	n.inode.Write(data, offset)
	n.disk.pages += int64(len(n.inode.Seen.Pages) - before)
	return 0
}

func (n *node) Fsync(context.Context, fs.FileHandle, uint32) syscall.Errno {
	return n.disk.sync(n.inode)
}

// Flush is called when a file is closed, which syncs nothing.
func (n *node) Flush(context.Context, fs.FileHandle) syscall.Errno { return 0 }

const keepSize = 1

// Allocate reserves nothing: pages are counted when they are written.
func (n *node) Allocate(_ context.Context, _ fs.FileHandle, offset, size uint64, mode uint32) syscall.Errno {
	n.disk.mu.Lock()
	defer n.disk.mu.Unlock()
	if mode&^keepSize != 0 {
		return syscall.EOPNOTSUPP
	}
	if end := int64(offset + size); mode == 0 && end > n.inode.Seen.Size {
		n.inode.Seen.Size = end
		n.inode.Modified = time.Now()
	}
	return 0
}

func (n *node) Statfs(_ context.Context, out *fuse.StatfsOut) syscall.Errno {
	n.disk.mu.RLock()
	defer n.disk.mu.RUnlock()
	total := n.disk.limit
	if total == 0 {
		total = 1 << 30 / inode.PageSize * 1024
	}
	free := max(0, total-n.disk.pages)
	*out = fuse.StatfsOut{Blocks: uint64(total), Bfree: uint64(free), Bavail: uint64(free), Bsize: inode.PageSize, Frsize: inode.PageSize, NameLen: 255}
	return 0
}
