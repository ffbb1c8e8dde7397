// Package inode models what a file system keeps when its power fails. Package lossyfs serves the
// model to real processes, and the simulation keeps it beside real files.
package inode

import (
	"maps"
	"math"
	"slices"
	"syscall"
	"time"
)

// The kernel writes whole pages, but a disk writes only a sector atomically.
const (
	PageSize   = 4096
	SectorSize = 512
)

// Inode is a file, directory, socket or symbolic link. Each has two states: what processes see, and
// what was synced.
type Inode struct {
	Number   uint64
	Mode     uint32 // type and permissions, as in stat
	UID, GID uint32
	Links    uint32
	Modified time.Time
	Target   string // of a symbolic link

	Seen   Content
	synced Content
	dirty  map[int64]bool // pages that the next sync writes
}

// Content is the data of a file or the entries of a directory. Pages are replaced, never altered,
// once synced.
type Content struct {
	Size    int64
	Pages   map[int64]*[PageSize]byte
	Entries map[string]*Inode
}

// New returns an empty inode.
func New(mode uint32) *Inode {
	n := &Inode{Mode: mode, Links: 1, Modified: time.Now(), dirty: map[int64]bool{}}
	for _, c := range []*Content{&n.Seen, &n.synced} {
		if n.IsDir() {
			c.Entries = map[string]*Inode{}
		} else {
			c.Pages = map[int64]*[PageSize]byte{}
		}
	}
	return n
}

// Kind returns the type bits of the mode.
func (n *Inode) Kind() uint32 { return n.Mode & syscall.S_IFMT }

// IsDir reports whether the inode has entries instead of pages.
func (n *Inode) IsDir() bool { return n.Kind() == syscall.S_IFDIR }

// Read returns the number of bytes that it has copied.
func (n *Inode) Read(to []byte, offset int64) int {
	if offset >= n.Seen.Size {
		return 0
	}
	to = to[:min(int64(len(to)), n.Seen.Size-offset)]
	for done := 0; done < len(to); {
		at := offset + int64(done)
		part := to[done:min(len(to), done+int(PageSize-at%PageSize))]
		if page := n.Seen.Pages[at/PageSize]; page != nil {
			copy(part, page[at%PageSize:])
		} else {
			clear(part)
		}
		done += len(part)
	}
	return len(to)
}

// MissingPages returns how many pages a write would allocate.
func (n *Inode) MissingPages(offset int64, length int) (missing int64) {
	for i := offset / PageSize; i*PageSize < offset+int64(length); i++ {
		if n.Seen.Pages[i] == nil {
			missing++
		}
	}
	return missing
}

// Write changes only what processes see.
func (n *Inode) Write(from []byte, offset int64) {
	for done := 0; done < len(from); {
		at := offset + int64(done)
		done += copy(n.writablePage(at / PageSize)[at%PageSize:], from[done:])
	}
	n.Seen.Size = max(n.Seen.Size, offset+int64(len(from)))
	n.Modified = time.Now()
}

func (n *Inode) writablePage(i int64) *[PageSize]byte {
	n.dirty[i] = true
	if page := n.Seen.Pages[i]; page == nil || page == n.synced.Pages[i] {
		n.Seen.Pages[i] = copyOf(page)
	}
	return n.Seen.Pages[i]
}

// copyOf treats nil as a page of zeros.
func copyOf(page *[PageSize]byte) *[PageSize]byte {
	if page == nil {
		return new([PageSize]byte)
	}
	return (*[PageSize]byte)(slices.Clone(page[:]))
}

// Truncate changes only what processes see.
func (n *Inode) Truncate(size int64) {
	if size < n.Seen.Size {
		for i := range n.Seen.Pages {
			if i*PageSize >= size {
				delete(n.Seen.Pages, i)
				n.dirty[i] = true
			}
		}
		if rest := size % PageSize; rest != 0 && n.Seen.Pages[size/PageSize] != nil {
			clear(n.writablePage(size / PageSize)[rest:])
		}
	}
	n.Seen.Size = size
	n.Modified = time.Now()
}

// Sync makes what is seen survive a power loss.
func (n *Inode) Sync() {
	if n.IsDir() {
		n.synced.Entries = maps.Clone(n.Seen.Entries)
		return
	}
	for i := range n.dirty {
		if page := n.Seen.Pages[i]; page == nil {
			delete(n.synced.Pages, i)
		} else {
			n.synced.Pages[i] = page
		}
	}
	n.synced.Size = n.Seen.Size
	clear(n.dirty)
}

// FailSync marks the changed pages as clean without saving them, as Linux does. Processes still see
// them, and a later sync succeeds without them.
func (n *Inode) FailSync() { clear(n.dirty) }

// LosePower drops what was not synced, except for the parts that survive. A directory survives as a
// whole, as with a journaling file system. Of a file, the size and each sector can survive.
func (n *Inode) LosePower(survives func() bool) {
	if n.IsDir() {
		if !survives() {
			n.Seen.Entries = maps.Clone(n.synced.Entries)
		}
		n.Sync()
		return
	}
	size := n.synced.Size
	if n.Seen.Size != size && survives() {
		size = n.Seen.Size
	}
	for i := range n.dirty {
		torn, written := copyOf(n.synced.Pages[i]), copyOf(n.Seen.Pages[i])
		for at := 0; at < PageSize; at += SectorSize {
			if survives() {
				copy(torn[at:at+SectorSize], written[at:])
			}
		}
		n.synced.Pages[i] = torn
	}
	n.Seen.Pages = maps.Clone(n.synced.Pages)
	n.Seen.Size = math.MaxInt64
	n.Truncate(size)
	n.Sync()
}

// CopySynced returns a tree with what was synced, like a snapshot of the block device.
func (n *Inode) CopySynced() *Inode {
	other := New(n.Mode)
	for name, child := range n.synced.Entries {
		other.synced.Entries[name] = child.CopySynced()
	}
	other.synced.Size, other.synced.Pages = n.synced.Size, maps.Clone(n.synced.Pages)
	other.LosePower(func() bool { return false })
	return other
}
