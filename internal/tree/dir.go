//go:build linux

package tree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
)

// Dir is an open directory.
type Dir struct {
	Path string
	file *os.File
	// gates has the permissions of each directory from the root to this one.
	gates []gate
}

// Open opens an absolute path that contains no symbolic link.
func Open(name string) (*Dir, error) {
	d, err := new(Dir).child("/")
	for part := range strings.SplitSeq(filepath.Clean(name), "/") {
		if err == nil && part != "" {
			parent := d
			d, err = parent.child(part)
			parent.Close()
		}
	}
	return d, err
}

// At calls f with the directory and the name of a file.
func At(file string, f func(d *Dir, name string) error) error {
	d, err := Open(filepath.Dir(file))
	if err != nil {
		return err
	}
	defer d.Close()
	return f(d, filepath.Base(file))
}

// Close releases the descriptor.
func (d *Dir) Close() { _ = d.file.Close() }

// Owner returns the user ID of the directory's owner.
func (d *Dir) Owner() uint32 { return d.gates[len(d.gates)-1].UID }

func (d *Dir) fd() int { return int(d.file.Fd()) }

func (d *Dir) open(name string, flags int) (*os.File, error) {
	full := filepath.Join(d.Path, name)
	fd, err := unix.Openat(d.fd(), name, flags|unix.O_NOFOLLOW|unix.O_CLOEXEC|unix.O_NONBLOCK|unix.O_NOCTTY, 0o600)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: full, Err: err}
	}
	return os.NewFile(uintptr(fd), full), nil
}

func (d *Dir) child(name string) (*Dir, error) {
	f, err := d.open(name, unix.O_DIRECTORY)
	if err != nil {
		return nil, err
	}
	g, _, err := gateOf(f, 1)
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return &Dir{f.Name(), f, append(slices.Clone(d.gates), g)}, nil
}

// Stat describes an entry without following it.
func (d *Dir) Stat(name string) (s unix.Stat_t, err error) {
	err = unix.Fstatat(d.fd(), name, &s, unix.AT_SYMLINK_NOFOLLOW)
	return s, err
}

// Target returns the target of a symbolic link, or "" for any other entry.
func (d *Dir) Target(name string) string {
	buffer := make([]byte, unix.PathMax)
	n, _ := unix.Readlinkat(d.fd(), name, buffer)
	return string(buffer[:max(n, 0)])
}

var (
	remoteTypes = []uint32{
		unix.NFS_SUPER_MAGIC, unix.CIFS_SUPER_MAGIC, unix.SMB2_SUPER_MAGIC, unix.SMB_SUPER_MAGIC, unix.FUSE_SUPER_MAGIC,
		unix.CEPH_SUPER_MAGIC, unix.V9FS_MAGIC, unix.AFS_FS_MAGIC, unix.AFS_SUPER_MAGIC, unix.OCFS2_SUPER_MAGIC,
		0x01161970, 0x0bd00bd0, 0x47504653, 0x786f4256, // GFS2, Lustre, GPFS, VirtualBox
	}
	kernelTypes = []uint32{unix.PROC_SUPER_MAGIC, unix.SYSFS_MAGIC}
)

func hasType(f *os.File, types []uint32) bool {
	var s unix.Statfs_t
	return unix.Fstatfs(int(f.Fd()), &s) != nil || slices.Contains(types, uint32(s.Type))
}

// Visitor receives what Walk finds.
type Visitor struct {
	Skips  func(path string) bool
	File   func(*File) error
	Link   func(path, target string)
	Failed func(path string, err error)
}

// Walk visits a file, or everything below a directory, in order.
func Walk(root string, v Visitor) error {
	return At(root, func(d *Dir, name string) error {
		d.walk(name, v)
		return nil
	})
}

func (d *Dir) walk(name string, v Visitor) {
	full := filepath.Join(d.Path, name)
	if v.Skips(full) || hasType(d.file, kernelTypes) {
		return
	}
	s, err := d.Stat(name)
	switch s.Mode & unix.S_IFMT {
	case unix.S_IFLNK:
		v.Link(full, d.Target(name))
	case unix.S_IFREG:
		err = d.WithFile(name, v.File)
	case unix.S_IFDIR:
		err = d.walkBelow(name, v)
	}
	if err != nil {
		v.Failed(full, err)
	}
}

func (d *Dir) walkBelow(name string, v Visitor) error {
	below, err := d.child(name)
	if err != nil {
		return err
	}
	defer below.Close()
	names, err := below.file.Readdirnames(0)
	slices.Sort(names)
	for _, entry := range names {
		below.walk(entry, v)
	}
	return err
}
