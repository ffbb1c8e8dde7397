//go:build unix

package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/user"
	"path/filepath"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// directoryMode lets every user through, because the mode of each file protects it.
const directoryMode = 0o755

// accounts has the numeric IDs for each access.
type accounts map[Access]ids

// ids are -1 where a file keeps what it was created with.
type ids struct{ user, group int }

func lookUp(accesses []Access) (accounts, error) {
	all := accounts{public: {-1, -1}}
	for _, access := range accesses {
		owner, err := idOf(access.Owner, func(name string) (string, error) {
			u, err := user.Lookup(name)
			if err != nil {
				return "", err
			}
			return u.Uid, nil
		})
		if err != nil {
			return nil, fmt.Errorf("unknown owner %q: create the user, or use a numeric ID", access.Owner)
		}
		group, err := idOf(access.Group, func(name string) (string, error) {
			g, err := user.LookupGroup(name)
			if err != nil {
				return "", err
			}
			return g.Gid, nil
		})
		if err != nil {
			return nil, fmt.Errorf("unknown group %q: create the group, or use a numeric ID", access.Group)
		}
		all[access] = ids{owner, group}
	}
	return all, nil
}

// AccessOf returns the access that a file has.
func AccessOf(info fs.FileInfo) Access {
	s := info.Sys().(*syscall.Stat_t)
	return Access{fmt.Sprint(s.Uid), fmt.Sprint(s.Gid), info.Mode().Perm()}
}

func idOf(name string, find func(string) (string, error)) (int, error) {
	if name == "" {
		return -1, nil
	}
	if id, err := strconv.ParseUint(name, 10, 31); err == nil {
		return int(id), nil
	}
	id, err := find(name)
	if err != nil {
		return 0, err
	}
	return strconv.Atoi(id)
}

func (a accounts) makeDirectory(path string) error {
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := a.makeDirectory(filepath.Dir(path)); err != nil {
		return err
	}
	if err := os.Mkdir(path, directoryMode); err != nil {
		if errors.Is(err, fs.ErrExist) { // another agent shares the parent
			return nil
		}
		return err
	}
	return undoUmask(os.Open(path))
}

func (accounts) mkdir(root *os.Root, name string) error {
	if err := root.Mkdir(name, directoryMode); err != nil {
		return err
	}
	return undoUmask(root.Open(name))
}

// undoUmask keeps the setgid bit, by which files get the fsGroup of a pod.
func undoUmask(dir *os.File, err error) error {
	if err != nil {
		return err
	}
	info, err := dir.Stat()
	if err == nil && info.Mode().Perm() != directoryMode {
		err = dir.Chmod(directoryMode | info.Mode()&fs.ModeSetgid)
	}
	return errors.Join(err, dir.Close())
}

// checkDirectory also reports whether the readers need copies instead of links.
func (a accounts) checkDirectory(root *os.Root, shared bool) (copies bool, err error) {
	info, err := root.Stat(".")
	if err != nil {
		return false, err
	}
	self, owner, mode := os.Geteuid(), int(info.Sys().(*syscall.Stat_t).Uid), info.Mode()
	if !shared && (owner != self && owner != 0 || mode&0o022 != 0) {
		return false, fmt.Errorf("other users can write to %s: use a directory that does not exist yet, or set shared_directory = true if you trust them, as in a pod", root.Name())
	}
	forOthers := false
	for access, id := range a {
		if access != public && (access.Mode&0o044 != 0 || id.user >= 0 && id.user != self && id.user != owner) {
			forOthers = true
		}
	}
	if forOthers && mode&0o011 == 0 {
		return false, fmt.Errorf("the program could not read its files, because %s has mode %04o: run `chmod 755 %[1]s`", root.Name(), mode.Perm())
	}
	return forOthers && owner != self && mode&fs.ModeSticky != 0 && mode&0o002 != 0, nil
}

// create sets the access before the file has any content.
func (a accounts) create(root *os.Root, name string, access Access) (*os.File, error) {
	f, err := root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	// The mode changes after the group, or the agent's own group could open the file. It changes
	// before the owner, after which that would require CAP_FOWNER.
	id := a[access]
	if id.group >= 0 && f.Chown(-1, id.group) != nil {
		err = fmt.Errorf("cannot give files to group %s: run the agent as root or as a member of that group", access.Group)
	}
	if err == nil {
		err = f.Chmod(access.Mode)
	}
	if err == nil && id.user >= 0 && f.Chown(id.user, -1) != nil {
		err = fmt.Errorf("cannot give files to user %s: run the agent as root, or set group instead of owner", access.Owner)
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// point makes a generation the current one.
func (v *Volume) point(to string) error {
	if err := v.remove(temporary); err != nil {
		return err
	}
	if err := v.root.Symlink(to, temporary); err != nil {
		return err
	}
	return v.root.Rename(temporary, current)
}

func readPointer(root *os.Root) string {
	name, _ := root.Readlink(current) // empty without one
	return name
}

func tryLock(dir string, exclusive bool) (*os.File, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	how := unix.LOCK_SH
	if exclusive {
		how = unix.LOCK_EX
	}
	if err := unix.Flock(int(f.Fd()), how|unix.LOCK_NB); err != nil {
		_ = f.Close()
		if errors.Is(err, unix.EWOULDBLOCK) {
			return nil, ErrLocked
		}
		return nil, fmt.Errorf("failed to lock %s: %w", dir, err)
	}
	return f, nil
}

// release takes nil too. Closing alone leaves the lock to a command that is just being started.
func release(lock *os.File) {
	if lock != nil {
		_, _ = unix.Flock(int(lock.Fd()), unix.LOCK_UN), lock.Close()
	}
}
