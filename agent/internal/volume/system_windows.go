package volume

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/windows"

	"github.com/conclave-secrets/conclave/internal/private"
)

const lockFile = reserved + "lock"

// accounts has the users and groups that can read besides the agent, for each access. For public,
// they are all of those and the administrators.
type accounts map[Access][]*windows.SID

func lookUp(accesses []Access) (accounts, error) {
	administrators, err := windows.CreateWellKnownSid(windows.WinBuiltinAdministratorsSid)
	if err != nil {
		return nil, err
	}
	all := accounts{public: {administrators}}
	for _, access := range accesses {
		if access.Mode&0o007 != 0 {
			return nil, errors.New("a mode cannot grant access on Windows: set owner or group instead")
		}
		if _, seen := all[access]; seen {
			continue
		}
		all[access] = nil
		for _, name := range []string{access.Owner, access.Group} {
			if name == "" {
				continue
			}
			sid, _, _, err := windows.LookupSID("", name)
			if strings.HasPrefix(name, "S-1-") {
				sid, err = windows.StringToSid(name)
			}
			if err != nil {
				return nil, fmt.Errorf(`unknown account %q: use a name such as NT SERVICE\billing, or a SID`, name)
			}
			all[access], all[public] = append(all[access], sid), append(all[public], sid)
		}
	}
	return all, nil
}

func (a accounts) makeDirectory(path string) error { return private.MkdirAllFor(path, a[public]...) }

func (a accounts) mkdir(root *os.Root, name string) error {
	return a.makeDirectory(filepath.Join(root.Name(), name))
}

// checkDirectory rejects a directory of another user, because all users can create directories in
// C:\ProgramData.
func (a accounts) checkDirectory(root *os.Root, shared bool) (copies bool, err error) {
	if !shared {
		if err := checkOwner(root.Name()); err != nil {
			return false, err
		}
	}
	lock, err := a.create(root, lockFile, public)
	if errors.Is(err, fs.ErrExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	return true, lock.Close()
}

func checkOwner(dir string) error {
	self, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return err
	}
	descriptor, err := windows.GetNamedSecurityInfo(dir, windows.SE_FILE_OBJECT, windows.OWNER_SECURITY_INFORMATION)
	if err != nil {
		return fmt.Errorf("failed to read the owner of %s: %w", dir, err)
	}
	owner, _, err := descriptor.Owner()
	if err != nil {
		return err
	}
	if owner == nil || !owner.Equals(self.User.Sid) && !owner.IsWellKnown(windows.WinLocalSystemSid) && !owner.IsWellKnown(windows.WinBuiltinAdministratorsSid) {
		return fmt.Errorf("%s belongs to another user: use a directory that does not exist yet, or set shared_directory = true if you trust that user", dir)
	}
	return nil
}

func (a accounts) create(root *os.Root, name string, access Access) (*os.File, error) {
	return private.CreateFor(filepath.Join(root.Name(), name), a[access]...)
}

// point makes a generation the current one. ..data is a file that contains its name.
func (v *Volume) point(to string) error { return v.replace(current, to) }

func readPointer(root *os.Root) string {
	name, _ := root.ReadFile(current) // empty without one
	return string(name)
}

func tryLock(dir string, exclusive bool) (*os.File, error) {
	f, err := os.Open(filepath.Join(dir, lockFile))
	if err != nil {
		return nil, err
	}
	flags := uint32(windows.LOCKFILE_FAIL_IMMEDIATELY)
	if exclusive {
		flags |= windows.LOCKFILE_EXCLUSIVE_LOCK
	}
	if err := windows.LockFileEx(windows.Handle(f.Fd()), flags, 0, 1, 0, new(windows.Overlapped)); err != nil {
		_ = f.Close()
		if errors.Is(err, windows.ERROR_LOCK_VIOLATION) {
			return nil, ErrLocked
		}
		return nil, fmt.Errorf("failed to lock %s: %w", dir, err)
	}
	return f, nil
}

// release takes nil too. Closing alone releases the lock only eventually.
func release(lock *os.File) {
	if lock != nil {
		_, _ = windows.UnlockFileEx(windows.Handle(lock.Fd()), 0, 1, 0, new(windows.Overlapped)), lock.Close()
	}
}

// AccessOf is private, because an access control list has no such form.
func AccessOf(os.FileInfo) Access { return Private }
