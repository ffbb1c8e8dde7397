//go:build linux

package tree

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"slices"

	"golang.org/x/sys/unix"
)

const aclAttribute = "system.posix_acl_access"

var errReaders = errors.New("one owner, group and mode cannot express its readers; remove ACLs, and give the file to its program's user with mode 0600")

// Access is an owner, a group and permission bits.
type Access struct {
	UID, GID uint32
	Mode     fs.FileMode
}

// Public reports whether every user can read.
func (a Access) Public() bool { return a.Mode&0o004 != 0 }

// String names the readers.
func (a Access) String() string {
	if a.Public() {
		return "all"
	}
	if a.Mode&0o040 == 0 {
		return UserName(a.UID)
	}
	group := fmt.Sprint(a.GID)
	if g, err := user.LookupGroupId(group); err == nil {
		group = g.Name
	}
	return UserName(a.UID) + ", group " + group
}

// UserName returns the name of a user, or else the ID.
func UserName(uid uint32) string {
	if u, err := user.LookupId(fmt.Sprint(uid)); err == nil {
		return u.Username
	}
	return fmt.Sprint(uid)
}

func isMember(uid, gid uint32) bool {
	u, err := user.LookupId(fmt.Sprint(uid))
	if err != nil {
		return false
	}
	groups, _ := u.GroupIds()
	return slices.Contains(append(groups, u.Gid), fmt.Sprint(gid))
}

// gate is a file or directory, with the permission bit that a reader needs on it.
type gate struct {
	Access
	bit fs.FileMode
	acl bool
}

func (g gate) owner() bool  { return g.UID == 0 || g.Mode&(g.bit<<6) != 0 }
func (g gate) group() bool  { return g.Mode&(g.bit<<3) != 0 }
func (g gate) others() bool { return g.Mode&g.bit != 0 }

func lacksACL(err error) bool { return errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ENOTSUP) }

func gateOf(f *os.File, bit fs.FileMode) (g gate, s unix.Stat_t, err error) {
	err = unix.Fstat(int(f.Fd()), &s)
	_, acl := unix.Fgetxattr(int(f.Fd()), aclAttribute, nil)
	return gate{Access{s.Uid, s.Gid, fs.FileMode(s.Mode).Perm()}, bit, !lacksACL(acl)}, s, err
}

// Readers returns who could read a file with this access in the directory.
func (d *Dir) Readers(a Access) (Access, error) {
	return readersOf(gate{Access: a, bit: 4}, d.gates, isMember)
}

// Narrow is Readers, but admits only the owner, or else only root, if no access is exact.
func (d *Dir) Narrow(a Access) Access {
	if exact, err := d.Readers(a); err == nil {
		return exact
	}
	if a.Mode &= 0o700; slices.ContainsFunc(d.gates, func(g gate) bool { return !g.admits(a.UID) }) {
		a.UID = 0
	}
	return a
}

// admits does not read the entries of an ACL.
func (g gate) admits(uid uint32) bool {
	switch {
	case g.UID == uid: // who can change the mode
		return true
	case isMember(uid, g.GID):
		return g.group()
	}
	return g.others()
}

// readersOf returns the access that admits exactly the users who pass all gates.
func readersOf(file gate, dirs []gate, member func(uid, gid uint32) bool) (Access, error) {
	all := append([]gate{file}, dirs...)
	if slices.ContainsFunc(all, func(g gate) bool { return g.acl || !g.owner() || g.others() && !g.group() }) {
		return Access{}, errReaders
	}
	closed := slices.DeleteFunc(all, gate.others)
	a := Access{file.UID, file.GID, file.Mode&0o755 | 0o400}
	if len(closed) == 0 {
		return a, nil
	}
	shared := !slices.ContainsFunc(closed, func(g gate) bool { return !g.group() })
	if a.Mode &= 0o700; shared {
		a.GID, a.Mode = closed[0].GID, a.Mode|0o040|file.Mode&0o010
	}
	passes := func(uid uint32) bool {
		return uid == 0 || !slices.ContainsFunc(closed, func(g gate) bool { return g.UID != uid && (!g.group() || !member(uid, g.GID)) })
	}
	if !passes(file.UID) {
		return Access{}, errReaders
	}
	for _, g := range closed {
		switch {
		case shared && g.GID != a.GID:
			return Access{}, errReaders
		case g.UID == 0 || g.UID == a.UID || shared && member(g.UID, a.GID) || !passes(g.UID):
		case a.UID == 0: // root reads without being the owner
			a.UID, a.Mode = g.UID, a.Mode&^0o200
		default:
			return Access{}, errReaders
		}
	}
	return a, nil
}
