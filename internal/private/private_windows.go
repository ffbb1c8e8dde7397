package private

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"unsafe"

	"golang.org/x/sys/windows"
)

// Create creates a file that must not exist yet.
func Create(name string) (*os.File, error) { return CreateFor(name) }

// CreateFor is Create for a file that the given users and groups can read too.
func CreateFor(name string, readers ...*windows.SID) (*os.File, error) {
	path, security, err := prepare(name, "", readers)
	if err != nil {
		return nil, err
	}
	handle, err := windows.CreateFile(path, windows.GENERIC_READ|windows.GENERIC_WRITE, windows.FILE_SHARE_READ|windows.FILE_SHARE_WRITE,
		security, windows.CREATE_NEW, windows.FILE_ATTRIBUTE_NORMAL, 0)
	if err != nil {
		return nil, &os.PathError{Op: "open", Path: name, Err: err}
	}
	return os.NewFile(uintptr(handle), name), nil
}

// MkdirAll creates a directory and its missing parents. Existing ones keep their permissions.
func MkdirAll(dir string) error { return MkdirAllFor(dir) }

// MkdirAllFor is MkdirAll for directories that the given users and groups can list too.
func MkdirAllFor(dir string, readers ...*windows.SID) error {
	dir = filepath.Clean(dir)
	if isDirectory(dir) {
		return nil
	}
	if parent := filepath.Dir(dir); parent != dir {
		if err := MkdirAllFor(parent, readers...); err != nil {
			return err
		}
	}
	path, security, err := prepare(dir, "OICI", readers)
	if err != nil {
		return err
	}
	if err := windows.CreateDirectory(path, security); err != nil && (!errors.Is(err, os.ErrExist) || !isDirectory(dir)) {
		return &os.PathError{Op: "mkdir", Path: dir, Err: err}
	}
	return nil
}

func isDirectory(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.IsDir()
}

// prepare returns the arguments for creating an object. In SDDL, D:P is an ACL that inherits
// nothing, FA is full access, FR is read access, and OICI passes an entry on to what a directory
// contains. SY is the system account, which is to Windows what root is to Unix: a service that runs
// as LocalSystem must be able to read the identity that an administrator has enrolled.
func prepare(name, inheritance string, readers []*windows.SID) (*uint16, *windows.SecurityAttributes, error) {
	self, err := windows.GetCurrentProcessToken().GetTokenUser()
	if err != nil {
		return nil, nil, fmt.Errorf("failed to identify the current user: %w", err)
	}
	sddl := fmt.Sprintf("D:P(A;%[1]s;FA;;;%[2]s)(A;%[1]s;FA;;;SY)", inheritance, self.User.Sid)
	for _, reader := range readers {
		sddl += fmt.Sprintf("(A;;FR;;;%s)", reader)
	}
	descriptor, err := windows.SecurityDescriptorFromString(sddl)
	if err != nil {
		return nil, nil, err
	}
	security := &windows.SecurityAttributes{SecurityDescriptor: descriptor}
	security.Length = uint32(unsafe.Sizeof(*security))
	path, err := windows.UTF16PtrFromString(name)
	return path, security, err
}
